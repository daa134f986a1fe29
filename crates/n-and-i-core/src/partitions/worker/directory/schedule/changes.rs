//! Finds out whether partitions are moving, so that refreshes may follow each other quickly (rule
//! 16 of [`crate::rules::partitions`]).
//!
//! A miss alone does not show that partitions are moving: the owner may have crashed, or the
//! partition may permanently have no owner. The detector uses the two signs below. Both count only
//! if workers in the group have addresses, because otherwise no request waits for a refresh.
//!
//! - The view's version has changed, or the first view seems to show a change in progress.
//! - Refreshes start while the view shows a standby or a leaving owner. A leaving worker already
//!   rejects requests while its jobs finish, but the version changes only when it releases its
//!   partitions. So the misses, and the refreshes that they cause, come before the new version.

use core::time::Duration;

use crate::partitions::pace::{Pace, RoundTrips};
use crate::partitions::worker::directory::cursor::has_address;
use crate::partitions::{Phase, View, ViewVersion, WorkerView};
use crate::time::Instant;

/// Tracks the signs of moving partitions in the views that were read.
#[derive(Default, Debug)]
pub(super) struct ChangeDetector {
    /// The version of the latest view, and how many workers it lists.
    version: Option<ViewVersion>,
    workers: u32,
    /// Whether any worker has published an address. Otherwise no request waits for a refresh.
    has_addresses: bool,
    /// Whether the view shows a standby, or a leaving worker that still has partitions.
    expects_hand_over: bool,
    /// When the latest sign of a change was seen.
    since: Option<Instant>,
}

impl ChangeDetector {
    /// Records a view that was read, and whether it is a sign of a change: it has a new version, or
    /// is the first view and shows a change in progress.
    pub(super) fn handle_view(&mut self, now: Instant, view: &View) {
        let previous = self.version.replace(view.version);
        self.workers = u32::try_from(view.workers.len()).unwrap_or(u32::MAX);
        self.has_addresses = view.workers.iter().any(has_address);
        self.expects_hand_over = view.workers.iter().any(awaits_hand_over);
        let has_changed = match previous {
            Some(version) => version != view.version,
            None => self.expects_hand_over || looks_unsettled(view),
        };
        if has_changed {
            self.since = Some(now);
        }
    }

    /// Records a partial view of a group with this many workers. A partial view does not list every
    /// standby, so this assumes that a hand-over may come at any time.
    pub(super) fn handle_changes(&mut self, now: Instant, changes: &View, workers: u32) {
        if self.version.replace(changes.version) != Some(changes.version) {
            self.since = Some(now);
        }
        self.workers = workers;
        self.has_addresses |= changes.workers.iter().any(has_address);
        self.expects_hand_over = true;
    }

    /// Handles the first refresh after an idle period. If a hand-over is expected, the refresh was
    /// probably caused by requests that miss because the hand-over has begun, so it counts as a
    /// sign of a change.
    pub(super) fn handle_first_refresh(&mut self, now: Instant) {
        if self.expects_hand_over {
            self.since = Some(now);
        }
    }

    /// Returns the inputs for computing a shortened pause between refreshes, or `None` if the usual
    /// pause applies. The shortened pause grows back to the usual length as the latest sign of a
    /// change gets older.
    pub(super) fn pace(
        &self,
        now: Instant,
        interval: Duration,
        round_trips: RoundTrips,
    ) -> Option<Pace> {
        if !self.has_addresses {
            return None;
        }
        let waited = now.saturating_duration_since(self.since?);
        Some(Pace { interval, workers: self.workers, round_trips, waited })
    }
}

/// Returns whether the first view shows a change in progress: a partition without an owner, or a
/// member without partitions.
///
/// The first view needs this heuristic because there is no earlier version to compare it with. The
/// case is common: a new worker often reads its first view during the rebalance that its own
/// arrival has caused.
fn looks_unsettled(view: &View) -> bool {
    let is_newcomer =
        |worker: &WorkerView| worker.phase == Phase::Member && worker.partitions.is_empty();
    !view.free.is_empty() || view.workers.iter().any(is_newcomer)
}

/// Returns whether the worker is about to take partitions over, or to give them up.
fn awaits_hand_over(worker: &WorkerView) -> bool {
    match worker.phase {
        Phase::Standby => true,
        Phase::Leaving => !worker.partitions.is_empty(),
        Phase::Member => false,
    }
}
