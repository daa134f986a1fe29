//! Findings about the addresses that workers have published.

use std::collections::BTreeMap;

use n_and_i::placement::{Note, SharedAddress, UnreachableAddress, is_wildcard_address};

use super::{Leases, name};
use crate::inspect::finding::Finding;
use crate::inspect::group::format_names;

const REMEDY: &str = "give each worker an address at which others reach only that worker, such as its pod's IP \
    address and port (with_address, or --address)";
const UNREACHABLE_REMEDY: &str = "check that the worker's server listens on this address and port, and that no \
    firewall or network policy blocks it. Until then, drain the worker (n-and-i drain)";

impl Leases {
    /// Returns a finding for each address that is a wildcard, is shared, or cannot be reached.
    pub(super) fn address_findings(&self) -> Vec<Finding> {
        let mut wildcards = BTreeMap::<_, Vec<_>>::new();
        for worker in self.view.workers.iter().filter(|worker| !worker.is_silent) {
            let address = worker.note.as_ref().and_then(|note| Note::decode(note.text()).address);
            if let Some(address) = address.filter(|address| is_wildcard_address(address)) {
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
        wildcards.chain(shared).chain(unreachable.iter().map(unreachable_finding)).collect()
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
        "the address {address:?} of {owner} is unreachable from {reporters}: the worker renews and \
         keeps its partitions, but requests that are forwarded to it fail"
    );
    Finding::new(problem, UNREACHABLE_REMEDY)
}
