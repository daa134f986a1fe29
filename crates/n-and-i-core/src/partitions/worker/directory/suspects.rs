//! Distinguishes a peer that is running at an unreachable address from a peer that has crashed,
//! frozen or left.
//!
//! Code that forwards requests sees the same connection failure in all these cases. But only the
//! first case is permanent, because that peer keeps renewing its lease, and so keeps its
//! partitions.
//!
//! A failed attempt therefore only makes the peer a *suspect*. While attempts keep failing, the
//! view is read once per interval. The peer counts as unreachable once [`SIGHTINGS`] consecutive
//! reads have shown it as a member that is not overdue with its renewal.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use super::owners::Peer;
use crate::partitions::View;
use crate::partitions::placement::is_active_member;
use crate::partitions::worker::Diagnostic;
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// How many *sightings* confirm that a suspect is unreachable. A sighting is a read of the view
/// that shows the suspect as an *active* member: one that is not overdue with its renewal.
/// Sightings are an interval apart.
///
/// A single sighting proves nothing, because Redis only estimates which workers are overdue. A
/// crashed worker can appear active until it is evicted after two intervals, so it gets at most
/// half of the required sightings.
const SIGHTINGS: u32 = 4;
/// If more than this many intervals pass between two sightings, the count restarts. The whole group
/// may have stalled in the meantime, in which case no worker was running to evict a crashed one.
const MAX_PAUSE_INTERVALS: u32 = 3;
/// A suspect is forgotten after this many intervals without a failed attempt, because there is no
/// longer any evidence that the fault still exists.
const MEMORY_INTERVALS: u32 = 12;

/// The peers that the latest attempt failed to reach.
#[derive(Debug)]
pub(in crate::partitions::worker) struct Suspects {
    interval: Duration,
    by_id: BTreeMap<WorkerId, Suspect>,
    /// The warnings, and their withdrawals, that the worker has not polled yet.
    diagnostics: VecDeque<Diagnostic>,
}

/// A peer that the latest attempt failed to reach. Once it has [`SIGHTINGS`] sightings, it is
/// *confirmed*, and is reported as unreachable.
#[derive(Debug)]
struct Suspect {
    peer: Peer,
    /// When the latest attempt to reach the peer failed.
    failed_at: Instant,
    sightings: u32,
    /// The time of the latest sighting. Before the first sighting, this is the time of the failed
    /// attempt that started the count.
    counted_at: Instant,
}

impl Suspects {
    pub(super) const fn new(interval: Duration) -> Self {
        Self { interval, by_id: BTreeMap::new(), diagnostics: VecDeque::new() }
    }

    pub(in crate::partitions::worker) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the peers that count as unreachable, in the order of their ids.
    pub(in crate::partitions::worker) fn unreachable(&self) -> impl Iterator<Item = &Peer> {
        self.confirmed().map(|suspect| &suspect.peer)
    }

    /// Returns the suspects' ids, beginning with those that await a sighting.
    pub(super) fn most_urgent(&self) -> impl Iterator<Item = WorkerId> {
        let select = |awaits| {
            self.by_id.values().filter(move |one| one.awaits_sighting(self.interval) == awaits)
        };
        select(true).chain(select(false)).map(|suspect| suspect.peer.id())
    }

    /// Records a failed attempt. Returns whether the view must be read for the next sighting.
    pub(super) fn handle_failed_attempt(&mut self, now: Instant, peer: &Peer) -> bool {
        // A peer without an address cannot have a wrong one.
        if peer.address().is_none() {
            return false;
        }
        let first_failure =
            || Suspect { peer: peer.clone(), failed_at: now, sightings: 0, counted_at: now };
        let suspect = self.by_id.entry(peer.id()).or_insert_with(first_failure);
        suspect.failed_at = now;
        suspect.start_over_after_pause(now, self.interval);
        suspect.awaits_sighting(self.interval)
    }

    /// Records that the peer has answered. Returns whether it had counted as unreachable.
    pub(in crate::partitions::worker) fn handle_answer(&mut self, peer: &Peer) -> bool {
        let cleared = self.by_id.remove(&peer.id()).filter(Suspect::is_confirmed);
        let Some(Suspect { peer, .. }) = cleared else { return false };
        self.diagnostics.push_back(Diagnostic::PeerNoLongerUnreachable { peer });
        true
    }

    /// Removes the suspects that are no longer active members, and counts a sighting for each
    /// remaining suspect that is due for one.
    ///
    /// For a partial view, `named` lists the workers that the request asked for. The view says
    /// nothing about other suspects, so they are left unchanged.
    pub(super) fn handle_view(&mut self, now: Instant, view: &View, named: Option<&[WorkerId]>) {
        let is_covered =
            |suspect: &Suspect| named.is_none_or(|named| named.contains(&suspect.peer.id()));
        self.retain(|suspect| {
            let worker = view.workers.iter().find(|worker| worker.id == suspect.peer.id());
            !is_covered(suspect) || worker.is_some_and(is_active_member)
        });
        for suspect in self.by_id.values_mut().filter(|suspect| is_covered(suspect)) {
            suspect.start_over_after_pause(now, self.interval);
            if !suspect.awaits_sighting(self.interval) {
                continue;
            }
            suspect.sightings += 1;
            suspect.counted_at = now;
            if suspect.is_confirmed() {
                let peer = suspect.peer.clone();
                self.diagnostics.push_back(Diagnostic::PeerUnreachable { peer });
            }
        }
    }

    /// Forgets the unconfirmed suspects after a read has failed or has found no group. A store in
    /// that state evicts no workers, so a crashed worker could stay listed long enough to be
    /// wrongly confirmed as unreachable.
    pub(super) fn handle_outage(&mut self) {
        self.retain(Suspect::is_confirmed);
    }

    /// Forgets the suspects without a recent failed attempt.
    pub(in crate::partitions::worker) fn handle_timeout(&mut self, now: Instant) {
        let interval = self.interval;
        self.retain(|suspect| now < suspect.expires_at(interval));
    }

    pub(in crate::partitions::worker) fn poll_diagnostic(&mut self) -> Option<Diagnostic> {
        self.diagnostics.pop_front()
    }

    /// Returns when the first confirmed suspect expires. The expiry of the others causes no output,
    /// so they need no timer.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.confirmed().map(|suspect| suspect.expires_at(self.interval)).min()
    }

    fn confirmed(&self) -> impl Iterator<Item = &Suspect> {
        self.by_id.values().filter(|suspect| suspect.is_confirmed())
    }

    /// Removes the suspects for which `must_keep` is false, and withdraws the warning for any that
    /// were confirmed.
    fn retain(&mut self, must_keep: impl Fn(&Suspect) -> bool) {
        self.by_id.retain(|_, suspect| {
            let is_kept = must_keep(suspect);
            if !is_kept && suspect.is_confirmed() {
                let peer = suspect.peer.clone();
                self.diagnostics.push_back(Diagnostic::PeerNoLongerUnreachable { peer });
            }
            is_kept
        });
    }
}

impl Suspect {
    const fn is_confirmed(&self) -> bool {
        self.sightings >= SIGHTINGS
    }

    /// Returns whether the next view counts as a sighting. It does if the suspect is not confirmed
    /// yet, and an attempt has failed at least an interval after `counted_at`. Requiring a new
    /// failure ensures that each sighting shows a peer that was both unreachable and renewing at
    /// about the same time.
    fn awaits_sighting(&self, interval: Duration) -> bool {
        !self.is_confirmed() && self.failed_at >= self.counted_at.saturating_add(interval)
    }

    /// Resets the count of an unconfirmed suspect after more than [`MAX_PAUSE_INTERVALS`].
    fn start_over_after_pause(&mut self, now: Instant, interval: Duration) {
        let pause = now.saturating_duration_since(self.counted_at);
        if !self.is_confirmed() && pause > MAX_PAUSE_INTERVALS * interval {
            self.sightings = 0;
            self.counted_at = now;
        }
    }

    /// Returns when the suspect is forgotten, unless another attempt fails before.
    fn expires_at(&self, interval: Duration) -> Instant {
        self.failed_at.saturating_add(MEMORY_INTERVALS * interval)
    }
}
