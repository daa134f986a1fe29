//! Decides when to compute a plan for load balancing, the worker's only slow step.
//!
//! A plan is computed from a view. `poll_output` runs the computation, unless the caller has taken
//! it with `take_planning` to run it outside its lock.
//!
//! In a large group, the computation takes long enough to delay a renewal of the lease. So it is
//! postponed until there is enough time before the lease's next deadline, but at most until the
//! next renewal has completed.

use core::time::Duration;

use super::Worker;
use crate::partitions::View;
use crate::partitions::placement::{Planned, Planning};
use crate::time::Instant;

/// A generous estimate of how long planning takes in a large group.
const PLANNING_TIME: Duration = Duration::from_millis(50);

/// Up to this many workers and partitions, planning is too quick to delay a renewal.
const SMALL_GROUP_WORKERS: usize = 64;
const SMALL_GROUP_PARTITIONS: u32 = 1_024;

impl Worker {
    /// Takes the pending computation of a load-balancing plan, which
    /// [`poll_output`](Self::poll_output) would otherwise run inline. Returns `None` if no
    /// computation is pending, or if it must wait until the lease has been renewed.
    ///
    /// Planning for a large group takes milliseconds, which matters if jobs on other threads share
    /// the worker's lock. In that case, call this method before each `poll_output`,
    /// [run](Planning::run) the computation without holding the lock, and pass the result to
    /// [`handle_planned`](Self::handle_planned). Until you do, the worker keeps its lease, but
    /// publishes nothing and reads no new plan.
    #[must_use = "run the job, and pass its result to `handle_planned`"]
    pub fn take_planning(&mut self) -> Option<Planning> {
        let unplanned = self.views.unplanned.as_ref()?;
        // In a large group, planning could delay an imminent renewal, so let the renewal go first.
        // In a small group, planning is too quick to matter, and waiting would only delay the moves
        // that depend on the plan.
        if is_large(&unplanned.view) && !unplanned.has_seen_renewal && !self.has_time_to_plan() {
            return None;
        }
        let unplanned = self.views.unplanned.take()?;
        Some(self.placer.prepare_plan(*unplanned.view))
    }

    /// Handles the result of the job from [`take_planning`](Self::take_planning).
    pub fn handle_planned(&mut self, now: Instant, planned: Planned) {
        self.input(now, |worker, _| worker.placer.handle_planned(planned));
    }

    /// Returns whether planning would end before the lease needs attention again.
    fn has_time_to_plan(&self) -> bool {
        let done_at = self.now.saturating_add(PLANNING_TIME);
        self.machine.in_flight().is_none()
            && self.machine.poll_timeout().is_none_or(|deadline| done_at < deadline)
    }
}

/// Returns whether planning for this group takes long enough to delay a renewal.
fn is_large(view: &View) -> bool {
    view.workers.len() > SMALL_GROUP_WORKERS || view.terms.partitions > SMALL_GROUP_PARTITIONS
}
