//! Decides what the worker's note says, and when to publish it.
//!
//! Other workers see a note when they read the view, the registry's snapshot of the group. If
//! publishing a note changes the view's version, they read the view again, either to look up the
//! owners of partitions or to compute a new plan. That is appropriate for an address or a new
//! failure, but too expensive for every load report. So each note is published with an [`Urgency`],
//! which says whether to change the version.
//!
//! The registry may also lose a note, for example in a failover to a replica. To detect that, notes
//! are numbered, and each reply to a lease renewal contains the number of the stored note. If the
//! number is not the expected one, the worker publishes its note again.

use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::partitions::placement::note::Note;
use crate::partitions::placement::report::{Failing, MAX_FAILING, Report};
use crate::partitions::{self, ViewRequest};
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// Whether other workers must notice a note at once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Urgency {
    /// Planners see the note when they next read the view.
    Quiet,
    /// Publishing the note changes the view's version, so that planners, and processes that look up
    /// owners, read the view again.
    Loud,
}

/// Holds everything in the worker's note except the loads, and tracks when the note needs to be
/// published.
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
    /// The value that `acknowledged` had at the previous renewal. If the reply to the next renewal
    /// shows a lower number than this, the registry has lost a note.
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

    /// Schedules the note to be published. If it is already scheduled, the greater urgency applies.
    pub(super) fn schedule(&mut self, urgency: Urgency) {
        self.due = self.due.max(Some(urgency));
    }

    /// Schedules the note to be published again if a renewal shows that the registry has lost it.
    ///
    /// `stored` is the number of the stored note according to the renewal's reply, or zero if there
    /// is none. `is_publishing` says whether a note is already in flight, which would repair any
    /// loss.
    ///
    /// Renewals and notes are independent requests, so their replies can arrive out of order. The
    /// registry may answer a renewal before it stores a note, while the worker receives the reply
    /// to the note first. So a renewal that does not show the latest note is not a sign of loss. A
    /// renewal is only expected to show the notes that were acknowledged before the previous
    /// renewal.
    pub(super) fn handle_renewal(&mut self, stored: u64, is_publishing: bool) {
        let has_settings = self.address.is_some() || self.weight.or(self.max_partitions).is_some();
        let has_content =
            has_settings || !self.failing.is_empty() || !self.listed_unreachable.is_empty();
        // If the worker's first note was acknowledged after the previous renewal, the registry may
        // have answered this renewal before storing that note. `stored == 0` then does not mean
        // that the note was lost.
        let may_overtake_first = self.settled == 0 && self.acknowledged > 0;
        let is_missing = stored == 0 && has_content && !may_overtake_first;
        // The stored note is older than one that was acknowledged earlier, or has a number that
        // this worker has not sent.
        let is_wrong = stored > 0 && !(self.settled..=self.number).contains(&stored);
        if !is_publishing && (is_missing || is_wrong) {
            self.schedule(Urgency::Loud);
        }
        self.settled = self.acknowledged;
        // Make sure that the next note has a higher number than the stored one, so that the
        // registry accepts it as newer.
        self.number = self.number.max(stored);
    }

    /// Updates the note's list of unreachable members. It does so at most once per `interval`, so
    /// that a flapping connection does not cause a stream of notes.
    pub(super) fn list_unreachable(&mut self, now: Instant, interval: Duration) {
        if now >= self.relist_at && self.listed_unreachable != self.unreachable {
            self.listed_unreachable.clone_from(&self.unreachable);
            self.relist_at = now.saturating_add(interval);
            self.schedule(Urgency::Quiet);
        }
    }

    /// Publishes the note again if `stored`, the worker's own note as found in a view, does not
    /// contain the worker's address. Renewals cannot reveal such damage, because they show only the
    /// note's number.
    pub(super) fn handle_stored(&mut self, stored: &Note) {
        if stored.address != self.address {
            self.schedule(Urgency::Loud);
        }
    }

    /// Handles the registry's reply to a published note. `stored` is the number of the note that
    /// the registry now holds.
    pub(super) const fn handle_published(&mut self, stored: u64) {
        self.acknowledged = stored;
    }

    /// Replaces the failures that the note lists. If the set of failing partitions or the kind of
    /// any failure has changed, this also schedules the note to be published.
    ///
    /// A failure is listed only once it has occurred [`Failing::PERSISTENT`] times in a row. The
    /// note lists one failure per partition. If a partition has several, the order of preference
    /// is:
    ///
    /// 1. A failure of the whole partition, whose work is not running. Only this kind is a reason
    ///    to move the partition.
    /// 2. A failure after which the work is running again (`is_running`).
    /// 3. A failure of only some of the partition's tasks (`is_partial`).
    ///
    /// The errors of single tasks come last in the note. Only the first few failures are published
    /// with their error, and a fleet's dead devices would otherwise hide that its loads fail.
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
            // Also keep one error that is not a task's, however many tasks fail.
            if let Some(position) = failing.iter().position(|failure| !failure.is_of_task) {
                failing[..=position].rotate_right(1);
            }
            failing.truncate(MAX_FAILING);
        }
        failing.sort_by_key(|failure| failure.is_of_task);
        // Publish at once if a different set of partitions fails, or fails in a different way. If
        // the worker follows plans, that also triggers a new plan. A failure count that has merely
        // increased can wait for the next load report.
        let key = |failure: &Failing| {
            (failure.partition, failure.is_partial, failure.is_running, failure.is_of_task)
        };
        if failing.iter().map(key).ne(self.failing.iter().map(key)) {
            self.schedule(if self.weight.is_some() { Urgency::Loud } else { Urgency::Quiet });
        }
        self.failing = failing;
    }

    /// Builds the next note from the loads in `report` and the worker's address, settings and
    /// failures. Returns `None` if the text or the sequence number exceeds the limits for a note.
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
