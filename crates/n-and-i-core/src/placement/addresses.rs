//! Finds published addresses that cannot lead to their worker.
//!
//! Requests for a partition go to the address in its owner's note. A wrong address does not affect
//! the leases, so the group looks healthy while requests fail. Three mistakes can be detected: an
//! address that names no host, one that several workers publish, and one that other workers report
//! as unreachable. `n-and-i inspect` reports all three. The module also tells whether a worker
//! polls faster because it has an address.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;

use super::header::{Header, Mode};
use super::note::Note;
use super::part::Part;
use crate::partitions::{Phase, View, WorkerView};

/// Returns whether an address names no host, like `0.0.0.0:8080`, `:8080` or `http://[::]/`. A
/// server can listen on such an address, but a client that connects to it reaches its own machine.
#[cfg_attr(any(docsrs, not(doc)), doc(hidden))]
pub fn is_wildcard_address(address: &str) -> bool {
    let is_unspecified = |host: &str| {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified())
    };
    let after_scheme = address.split_once("://").map_or(address, |(_, rest)| rest);
    let authority = after_scheme.split(['/', '?', '#']).next().unwrap_or_default();
    let endpoint = authority.rsplit('@').next().unwrap_or_default();
    is_unspecified(endpoint)
        || endpoint.rsplit_once(':').is_some_and(|(host, port)| {
            port.parse::<u16>().is_ok() && (host.is_empty() || is_unspecified(host))
        })
}

/// An address that several members have published.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[cfg_attr(any(docsrs, not(doc)), doc(hidden))]
pub struct SharedAddress<'a> {
    /// The address.
    pub address: String,
    /// The members that have published it, without the [silent](WorkerView::is_silent) ones.
    pub workers: Vec<&'a WorkerView>,
    /// Whether two of them have run side by side for [long enough](Self::OVERLAP_INTERVALS). Until
    /// then, one may be a restarted process, and the other its crashed predecessor.
    pub is_confirmed: bool,
}

impl<'a> SharedAddress<'a> {
    /// For how many of the group's intervals two members must have run side by side before their
    /// shared address is confirmed. By then, a crashed predecessor would be silent or evicted.
    pub const OVERLAP_INTERVALS: u32 = 3;

    /// Returns the shared addresses of a group, in alphabetical order.
    pub fn all_in(view: &'a View) -> Vec<Self> {
        let mut by_address = BTreeMap::<_, Vec<_>>::new();
        for worker in view.workers.iter().filter(|worker| is_active_member(worker)) {
            let Some(note) = &worker.note else { continue };
            if let Some(address) = Note::decode(note.text()).address {
                by_address.entry(address).or_default().push(worker);
            }
        }
        let shared = by_address.into_iter().filter(|(_, workers)| workers.len() > 1);
        shared
            .map(|(address, workers)| {
                let established = workers.iter().filter(|worker| is_established(view, worker));
                let is_confirmed = established.count() > 1;
                Self { address, workers, is_confirmed }
            })
            .collect()
    }
}

/// The address of a member that keeps renewing its lease, but that other workers say they cannot
/// reach.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[cfg_attr(any(docsrs, not(doc)), doc(hidden))]
pub struct UnreachableAddress<'a> {
    /// The address.
    pub address: String,
    /// The member that has published it.
    pub worker: &'a WorkerView,
    /// The workers whose [notes](Note::unreachable) list the member. None of them is silent.
    pub reporters: Vec<&'a WorkerView>,
}

impl<'a> UnreachableAddress<'a> {
    /// Returns the unreachable addresses of a group, in alphabetical order.
    pub fn all_in(view: &'a View) -> Vec<Self> {
        let note_of = |worker: &WorkerView| Some(Note::decode(worker.note.as_ref()?.text()));
        let mut reporters_of = BTreeMap::<_, Vec<_>>::new();
        for reporter in view.workers.iter().filter(|worker| !worker.is_silent) {
            for id in note_of(reporter).unwrap_or_default().unreachable {
                reporters_of.entry(id).or_default().push(reporter);
            }
        }
        let members = view.workers.iter().filter(|worker| is_active_member(worker));
        let mut unreachable: Vec<_> = members
            .filter_map(|worker| {
                let reporters = reporters_of.remove(&worker.id)?;
                Some(Self { address: note_of(worker)?.address?, worker, reporters })
            })
            .collect();
        unreachable.sort_by(|left, right| left.address.cmp(&right.address));
        unreachable
    }
}

/// Returns whether a worker is a member that keeps renewing its lease, so that its address should
/// lead to it.
pub(crate) fn is_active_member(worker: &WorkerView) -> bool {
    worker.phase == Phase::Member && !worker.is_silent
}

/// Returns whether a worker may have polled faster than usual within the last half interval. A
/// member with an address does that while it waits for partitions, because the application's
/// requests for them wait too.
///
/// With Redis, a worker is taken for silent by how many answers the others have had since its last
/// one. That estimate must allow for the extra answers to such a member.
#[doc(hidden)]
pub fn may_poll_eagerly(view: &View, worker: &WorkerView) -> bool {
    // This runs for each worker in each view, so decode nothing for one that cannot have an
    // address.
    let Some(note) = &worker.note else { return false };
    if worker.phase != Phase::Member {
        return false;
    }
    // A group that goes back to sharing by count keeps the parts of its last plan. Nobody waits for
    // those, and counting them as a wait would hide every crash until the worker is evicted.
    let is_planned = Header::decode(&view.plan.text).mode == Some(Mode::Planned);
    let lacks_partitions = match Part::decode(&worker.part.text, view.terms.partitions) {
        Some(part) if is_planned => !part.partitions.difference(&worker.partitions).is_empty(),
        _ => worker.target.is_none_or(|target| worker.partitions.len() < target),
    };
    // A wait ends with a grant of partitions, and the fencing token is the time of the latest
    // grant, in milliseconds.
    let since_grant = (view.at.as_micros() / 1_000).abs_diff(worker.token.unsigned_abs());
    let has_just_waited = since_grant < u64::from(view.terms.interval_millis) / 2;
    (lacks_partitions || has_just_waited) && Note::decode(note.text()).address.is_some()
}

/// Returns whether the worker has certainly run for [`SharedAddress::OVERLAP_INTERVALS`].
///
/// The view has no start times. But the worker's fencing token is the time, in milliseconds, at
/// which it was last granted partitions. So it has run at least since then. A token of zero tells
/// nothing.
fn is_established(view: &View, worker: &WorkerView) -> bool {
    let overlap =
        u64::from(SharedAddress::OVERLAP_INTERVALS) * u64::from(view.terms.interval_millis);
    let now = view.at.as_micros() / 1_000;
    u64::try_from(worker.token).is_ok_and(|at| at > 0 && now.saturating_sub(at) >= overlap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_host_is_recognized_in_socket_addresses_and_urls() {
        let wildcards = "0.0.0.0 0.0.0.0:80 :: [::] [::]:80 :::80 :8080 [0:0:0:0:0:0:0:0]:1 [::ffff:0.0.0.0]:80 \
            http://0.0.0.0 https://user:secret@[::]:443/a?b grpc://:50051 0.0.0.0:80/path";
        for address in wildcards.split(' ') {
            assert!(is_wildcard_address(address), "{address}");
        }
        let hosts = "10.0.0.0:80 127.0.0.1:80 ::1 [::1]:80 fe80:: 0.0.0.0.example:80 0 8080 web-0 \
            unix:///run/a.sock http://web/0.0.0.0 http://0.0.0.0@web http://web?via=0.0.0.0:80";
        for address in hosts.split(' ') {
            assert!(!is_wildcard_address(address), "{address}");
        }
    }
}
