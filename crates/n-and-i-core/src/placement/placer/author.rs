//! Decides what the worker's note says, and when to publish it.
//!
//! Other workers read a note in the view. A note that changes the view's version makes them read
//! the view again, to look up the owners of partitions or to compute a new plan. That is right for
//! an address or a new failure, but too expensive for every load report. So a note is published
//! with one of two urgencies.
//!
//! The registry may also lose a note, as when a replica takes over from its server. So notes are
//! numbered, each reply to a lease renewal has the number of the stored note, and the worker
//! publishes again if that is not what it expects.

use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::partitions::{self, ViewRequest};
use crate::placement::note::Note;
use crate::placement::report::{Failing, MAX_FAILING, Report};
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// Whether other workers must notice a note at once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Urgency {
    /// Planners see the note when they next read the view.
    Quiet,
    /// The note changes the view's version, so that lookups and planners react.
    Loud,
}

/// The content of the worker's note apart from its loads, and the state of its publication.
#[derive(Clone, Debug)]
pub(super) struct Author {
    address: Option<String>,
    /// The worker's relative capacity, if it has load balancing turned on.
    weight: Option<NonZeroU32>,
    pub(super) max_partitions: Option<NonZeroU32>,
    failing: Vec<Failing>,
    /// The members that the worker cannot reach.
    pub(super) unreachable: Vec<WorkerId>,
    /// The unreachable members that the note lists.
    listed_unreachable: Vec<WorkerId>,
    /// When `listed_unreachable` may change again.
    relist_at: Instant,
    /// The number of the latest note that was sent.
    number: u64,
    /// What `acknowledged` was at the previous renewal. The next renewal must show at least this
    /// number, or the registry has lost a note.
    settled: u64,
    /// The number of the latest note that the registry has acknowledged.
    acknowledged: u64,
    /// The urgency of the next note, if one is due.
    due: Option<Urgency>,
}

impl Author {
    pub(super) const fn new(address: Option<String>, weight: Option<NonZeroU32>) -> Self {
        Self {
            address,
            weight,
            max_partitions: None,
            failing: Vec::new(),
            unreachable: Vec::new(),
            listed_unreachable: Vec::new(),
            relist_at: Instant::ORIGIN,
            number: 0,
            settled: 0,
            acknowledged: 0,
            due: None,
        }
    }

    /// Returns the failures that the note lists.
    pub(super) fn failing(&self) -> &[Failing] {
        &self.failing
    }

    /// Makes a note due. If one is due already, the greater urgency counts.
    pub(super) fn schedule(&mut self, urgency: Urgency) {
        self.due = self.due.max(Some(urgency));
    }

    /// Publishes again if a renewal shows that the registry has lost the note. `stored` is the
    /// number of the stored note, or zero if there is none. `is_publishing` says whether a note is
    /// in flight, which would repair a loss anyway.
    ///
    /// Renewals and notes travel independently. The registry may answer a renewal, then store a
    /// note, and the note's reply may still arrive first. So a renewal that lacks the latest note
    /// proves nothing. It must only have the notes that were acknowledged before the previous
    /// renewal.
    pub(super) fn handle_renewal(&mut self, stored: u64, is_publishing: bool) {
        let has_settings = self.address.is_some() || self.weight.or(self.max_partitions).is_some();
        let has_content =
            has_settings || !self.failing.is_empty() || !self.listed_unreachable.is_empty();
        // The first note was acknowledged only since the previous renewal, so this renewal may have
        // been answered before it was stored.
        let may_overtake_first = self.settled == 0 && self.acknowledged > 0;
        let is_missing = stored == 0 && has_content && !may_overtake_first;
        // The stored note is older than one that was acknowledged earlier, or has a number that
        // this worker has not sent.
        let is_wrong = stored > 0 && !(self.settled..=self.number).contains(&stored);
        if !is_publishing && (is_missing || is_wrong) {
            self.schedule(Urgency::Loud);
        }
        self.settled = self.acknowledged;
        // Number the next note above whatever is stored, so that the registry takes it for the
        // newer one.
        self.number = self.number.max(stored);
    }

    /// Brings the note's list of unreachable members up to date, at most once per `interval`. So a
    /// flapping connection does not cause a stream of notes.
    pub(super) fn list_unreachable(&mut self, now: Instant, interval: Duration) {
        if now >= self.relist_at && self.listed_unreachable != self.unreachable {
            self.listed_unreachable.clone_from(&self.unreachable);
            self.relist_at = now.saturating_add(interval);
            self.schedule(Urgency::Quiet);
        }
    }

    /// Publishes again if the worker's own note, as found in a view, does not have its address.
    /// Renewals show only the note's number, so they cannot reveal such damage.
    pub(super) fn handle_stored(&mut self, stored: &Note) {
        if stored.address != self.address {
            self.schedule(Urgency::Loud);
        }
    }

    /// Handles the registry's reply to a note. `stored` is the number of the note that it now has.
    pub(super) const fn handle_published(&mut self, stored: u64) {
        self.acknowledged = stored;
    }

    /// Replaces the failures that the note lists, and makes a note due if the failing partitions or
    /// their kinds of failure have changed.
    ///
    /// Only failures that have repeated often enough count. Of a partition's failures it keeps one,
    /// and prefers work that is down as a whole, because only that is a reason to move the
    /// partition. The second choice is work that runs again (`is_running`), and the last a failure
    /// of only some tasks (`is_partial`).
    pub(super) fn set_failures(&mut self, failures: impl IntoIterator<Item = Failing>) {
        let persistent =
            failures.into_iter().filter(|failure| failure.count >= Failing::PERSISTENT);
        let mut failing: Vec<_> = persistent.collect();
        failing.sort_by_key(|failure| {
            (failure.partition, failure.is_partial, failure.is_running, Reverse(failure.count))
        });
        failing.dedup_by_key(|failure| failure.partition);
        if failing.len() > MAX_FAILING {
            // Keep the failures that are a reason to move their partition.
            failing.sort_by_key(|failure| (failure.is_partial, failure.is_running));
            failing.truncate(MAX_FAILING);
        }
        // A growing count is no news, and waits for the next load report. A change in what fails is
        // published at once, and triggers a plan if the worker follows plans.
        let key = |failure: &Failing| (failure.partition, failure.is_partial, failure.is_running);
        if failing.iter().map(key).ne(self.failing.iter().map(key)) {
            self.schedule(if self.weight.is_some() { Urgency::Loud } else { Urgency::Quiet });
        }
        self.failing = failing;
    }

    /// Returns the next note: the loads from `report`, with the worker's address, settings and
    /// failures. Returns `None` if the text or the number is beyond what a note allows.
    pub(super) fn compose(&self, report: Report) -> Option<partitions::Note> {
        let unreachable = self.listed_unreachable.clone();
        let mut text = Note { address: self.address.clone(), unreachable }.encode();
        let Self { weight, max_partitions, .. } = *self;
        Report { weight, max_partitions, failing: self.failing.clone(), ..report }
            .encode(&mut text);
        partitions::Note::new(self.number.saturating_add(1), text).ok()
    }

    /// Returns the request that publishes the note, if one is due. Calls `report` only then.
    pub(super) fn poll_request(
        &mut self,
        worker: WorkerId,
        report: impl FnOnce() -> Report,
    ) -> Option<ViewRequest> {
        let urgency = self.due.take()?;
        let note = self.compose(report())?;
        self.number = note.number();
        // Both requests store the note, but only `Publish` changes the view's version.
        Some(match urgency {
            Urgency::Quiet => ViewRequest::Report { worker, note },
            Urgency::Loud => ViewRequest::Publish { worker, note },
        })
    }
}
