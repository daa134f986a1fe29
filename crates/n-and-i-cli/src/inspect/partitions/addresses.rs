//! Findings about the addresses that workers have published.

use std::collections::BTreeMap;

use n_and_i::partitions::Phase;
use n_and_i_core::partitions::placement::{SharedAddress, UnreachableAddress, is_wildcard_address};

use super::{Leases, address, granted_millis, name};
use crate::inspect::finding::Finding;
use crate::inspect::group::format_names;

const REMEDY: &str = "give each worker an address that leads to that worker and no other, such as \
    its pod's IP address and port. Set it with with_address, or with --address";
const UNREACHABLE_REMEDY: &str = "check that the address has a form like 10.0.0.7:80 or \
    [fd00::7]:80, that the worker's server listens there, and that no firewall or network policy \
    blocks it. For an https:// address, the forwarding workers need an HTTP client that supports \
    TLS. Until the problem is fixed, take the worker out of service with n-and-i drain";

/// A missing address is reported only after this many intervals in which no partition was granted.
///
/// During a rollout that introduces addresses, it is normal that only some workers have one. Each
/// step of a rollout grants partitions, so this delay prevents a false alarm.
const MIXED_INTERVALS: u64 = 12;

impl Leases {
    /// Returns a finding for each address that is a wildcard, is shared, is missing, or cannot be
    /// reached.
    pub(super) fn address_findings(&self) -> Vec<Finding> {
        let mut wildcards = BTreeMap::<_, Vec<_>>::new();
        for worker in self.view.workers.iter().filter(|worker| !worker.is_silent) {
            if let Some(address) = address(worker).filter(|address| is_wildcard_address(address)) {
                wildcards.entry(address).or_default().push(name(worker));
            }
        }
        let shared = SharedAddress::all_in(&self.view)
            .into_iter()
            .filter(|shared| shared.is_confirmed && !is_wildcard_address(&shared.address))
            .map(|shared| {
                let names = shared.workers.into_iter().map(name).collect();
                finding(&shared.address, names, "is shared: requests reach the wrong worker")
            });
        let wildcards = wildcards.into_iter().map(|(address, names)| {
            finding(
                &address,
                names,
                "is a wildcard: a client that connects to it reaches its own machine",
            )
        });
        let unreachable = UnreachableAddress::all_in(&self.view);
        let unreachable = unreachable.iter().map(unreachable_finding);
        wildcards.chain(shared).chain(unreachable).chain(self.missing_addresses()).collect()
    }

    /// Returns a finding for the owners that have no address, if others have one.
    fn missing_addresses(&self) -> Option<Finding> {
        let long_ago = self.now().saturating_sub(MIXED_INTERVALS * self.micros()) / 1000;
        if self.view.workers.iter().any(|worker| granted_millis(worker) >= long_ago) {
            return None;
        }
        let owners = self
            .with(Phase::Member)
            .filter(|worker| !worker.is_silent && !worker.partitions.is_empty());
        let (with, without): (Vec<_>, Vec<_>) =
            owners.partition(|worker| address(worker).is_some());
        if with.is_empty() || without.is_empty() {
            return None;
        }
        let names = format_names(without.into_iter().map(name).collect());
        let problem =
            format!("only some workers have an address: requests cannot be forwarded to {names}");
        Some(Finding::new(problem, REMEDY))
    }
}

fn finding(address: &str, names: Vec<String>, problem: &str) -> Finding {
    Finding::new(format!("the address {address:?} of {} {problem}", format_names(names)), REMEDY)
}

fn unreachable_finding(unreachable: &UnreachableAddress<'_>) -> Finding {
    let address = &unreachable.address;
    let owner = name(unreachable.worker);
    let reporters = format_names(unreachable.reporters.iter().copied().map(name).collect());
    let problem = format!(
        "the address {address:?} of {owner} is unreachable from {reporters}: the worker renews its \
         lease and keeps its partitions, but requests that are forwarded to it fail"
    );
    Finding::new(problem, UNREACHABLE_REMEDY)
}
