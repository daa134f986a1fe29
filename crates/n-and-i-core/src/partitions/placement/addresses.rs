//! Finds workers that cannot be reached at the address that they have published.
//!
//! Requests for a partition are sent to the address that its owner has published in its note. A
//! wrong address does not affect the leases, so the group looks healthy while requests fail. This
//! module detects three mistakes, and `n-and-i inspect` reports all of them:
//!
//! - The address is a wildcard, and so names no host.
//! - Several workers publish the same address.
//! - Other workers report that they cannot reach the address.
//!
//! A worker that has published an address may also poll the registry faster than usual.
//! `may_poll_eagerly` tells whether a worker may be doing so.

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
#[doc(hidden)]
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
#[doc(hidden)]
pub struct SharedAddress<'a> {
    /// The address.
    pub address: String,
    /// The members that have published the address, except those that are
    /// [overdue](WorkerView::is_silent) with their renewals.
    pub workers: Vec<&'a WorkerView>,
    /// Whether two of these members have been running at the same time for [long
    /// enough](Self::OVERLAP_INTERVALS). Until then, the address may only appear to be shared,
    /// because a process has restarted and its crashed predecessor is still listed.
    pub is_confirmed: bool,
}

impl<'a> SharedAddress<'a> {
    /// How long two members must have been running at the same time before their shared address is
    /// confirmed, in multiples of the group's interval. If one of them were a crashed process, it
    /// would be overdue with its renewals by then, or have been evicted.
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
#[doc(hidden)]
pub struct UnreachableAddress<'a> {
    /// The address.
    pub address: String,
    /// The member that has published it.
    pub worker: &'a WorkerView,
    /// The workers whose [notes](Note::unreachable) list the member as unreachable. Workers that
    /// are overdue with their renewals are left out.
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

/// Returns whether a worker is a member that keeps renewing its lease. Such a worker is expected to
/// be reachable at its address.
pub(crate) fn is_active_member(worker: &WorkerView) -> bool {
    worker.phase == Phase::Member && !worker.is_silent
}

/// Returns whether a worker may have polled the registry faster than usual within the last half
/// interval.
///
/// A member that has an address polls faster while it waits for partitions, because the
/// application's requests for those partitions are waiting too.
///
/// This matters with Redis, which estimates whether a worker is overdue by counting the answers
/// that the other workers have received since that worker's last one. The estimate must allow for
/// the extra answers that a fast-polling member receives.
#[doc(hidden)]
pub fn may_poll_eagerly(view: &View, worker: &WorkerView) -> bool {
    // This function runs for every worker in every view, so avoid any decoding for a worker that
    // has no note, and therefore no address.
    let Some(note) = &worker.note else { return false };
    if worker.phase != Phase::Member {
        return false;
    }
    // When a group goes back to sharing by count, the parts of its last plan stay in the registry,
    // but no worker waits for their partitions any more. So use a part only while the group follows
    // the plan. Otherwise members would seem to be waiting, and so to be polling fast. The estimate
    // of who is overdue would then allow for too many answers, and every crash would go unnoticed
    // until the worker is evicted.
    let is_planned = Header::decode(&view.plan.text).mode == Some(Mode::Planned);
    let lacks_partitions = match Part::decode(&worker.part.text, view.terms.partitions) {
        Some(part) if is_planned => !part.partitions.difference(&worker.partitions).is_empty(),
        _ => worker.target.is_none_or(|target| worker.partitions.len() < target),
    };
    // The worker may also have stopped waiting only recently. A wait ends when partitions are
    // granted, and the fencing token is the time of the latest grant, in milliseconds.
    let since_grant = (view.at.as_micros() / 1_000).abs_diff(worker.token.unsigned_abs());
    let has_just_waited = since_grant < u64::from(view.terms.interval_millis) / 2;
    (lacks_partitions || has_just_waited) && Note::decode(note.text()).address.is_some()
}

/// Returns whether the worker is known to have been running for at least
/// [`SharedAddress::OVERLAP_INTERVALS`] intervals.
///
/// The view does not say when a worker started. But the worker's fencing token is the time, in
/// milliseconds, at which it was last granted partitions, so it has been running at least since
/// then. If the token is zero, that time is unknown.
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
