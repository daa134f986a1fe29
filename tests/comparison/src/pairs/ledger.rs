//! The record of a group's leases and finished jobs, which also checks exclusivity.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use n_and_i::{Lease, WorkerId};
use tokio::time::Instant;

/// Shared by all workers of a group.
#[derive(Default)]
pub(super) struct Ledger {
    runs: Vec<Run>,
    jobs: Vec<FinishedJob>,
}

/// One call of a worker's closure.
struct Run {
    worker: WorkerId,
    /// The closure holds the only strong reference, until it returns or is cancelled.
    lease: Weak<Lease>,
}

struct FinishedJob {
    time: Range<Instant>,
    /// How many such jobs run at a time in a group that is fully at work.
    group_capacity: u32,
}

impl Ledger {
    /// Records that a worker begins to work under `lease`. Panics if work on one of its tasks is
    /// still running, even if that work only drains.
    pub(super) fn begin_run(&mut self, worker: WorkerId, lease: &Arc<Lease>) {
        for rival in self.runs.iter().filter_map(|run| run.lease.upgrade()) {
            assert!(!share_a_task(lease, &rival), "two owners: {lease} and {rival}");
        }
        self.runs.push(Run { worker, lease: Arc::downgrade(lease) });
    }

    pub(super) fn record_job(&mut self, time: Range<Instant>, group_capacity: u32) {
        self.jobs.push(FinishedJob { time, group_capacity });
    }

    /// Returns how many of this worker's leases have ended.
    pub(super) fn ended_leases(&self, worker: WorkerId) -> u32 {
        let runs = self.runs.iter().filter(|run| run.worker == worker);
        runs.map(|run| u32::from(!run.has_live_lease())).sum()
    }

    pub(super) fn forget_ended_leases(&mut self) {
        self.runs.retain(Run::has_live_lease);
    }

    /// Returns the work that was not done in `window`, as the length of an equivalent pause of the
    /// whole group. A cancelled job is not recorded, so all of it is lost.
    pub(super) fn lost_work(&self, window: Range<Instant>) -> Duration {
        let mut done = Duration::ZERO;
        for job in &self.jobs {
            let start = job.time.start.max(window.start);
            let end = job.time.end.min(window.end);
            done += end.saturating_duration_since(start) / job.group_capacity;
        }
        (window.end - window.start).saturating_sub(done)
    }
}

impl Run {
    fn has_live_lease(&self) -> bool {
        self.lease.upgrade().is_some_and(|lease| lease.is_live())
    }
}

fn share_a_task(first: &Lease, second: &Lease) -> bool {
    // Both remainders repeat after the product of the two counts.
    let mut tasks_of_first = (0..second.n()).map(|multiple| multiple * first.n() + first.i());
    tasks_of_first.any(|id| id % second.n() == second.i())
}
