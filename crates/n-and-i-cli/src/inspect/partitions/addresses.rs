//! Findings about the addresses that workers have published.

use std::collections::BTreeMap;

use n_and_i::placement::{Note, SharedAddress, is_wildcard_address};

use super::{Leases, name};
use crate::inspect::finding::Finding;

/// How many workers a finding names.
const NAMED: usize = 3;
const REMEDY: &str = "give each worker an address at which others reach only that worker, such as its pod's IP \
    address and port (with_address, or --address)";

impl Leases {
    /// Returns a finding for each address that is a wildcard or is shared.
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
            .filter(|it| it.is_confirmed && !is_wildcard_address(&it.address))
            .map(|it| {
                let names = it.workers.into_iter().map(name).collect();
                finding(&it.address, names, "is shared: requests reach the wrong worker")
            });
        let wildcards = wildcards.into_iter().map(|(address, names)| {
            finding(
                &address,
                names,
                "is a wildcard: a client that connects to it reaches its own machine",
            )
        });
        wildcards.chain(shared).collect()
    }
}

fn finding(address: &str, mut names: Vec<String>, problem: &str) -> Finding {
    names.sort();
    let others = names.len().saturating_sub(NAMED);
    names.truncate(NAMED);
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    Finding::new(format!("the address {address:?} of {}{more} {problem}", names.join(", ")), REMEDY)
}
