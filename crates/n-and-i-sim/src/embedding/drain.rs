//! Times the drain of a worker in a healthy group, to find holds that never end.
//!
//! If a loop never ends a hold, the hold's partition is released only when the drain timeout has
//! passed, counted from the revocation. The kit cannot see when the revocation happens. It only
//! sees the worker announce its drain to the store. The revocation follows either at once, or after
//! a notice period of a quarter of an interval. So the kit applies two rules:
//!
//! - A drain that lasts for the timeout plus the notice period is always too slow.
//! - A drain that lasts only for the timeout may be legitimate: a notice period, followed by a long
//!   job. It passes if a job has completed just before the release, and no job was abandoned.

use n_and_i::partitions::{Phase, View, WorkerView};
use n_and_i_core::WorkerId;

use super::Expectations;
use super::failure::Problem;
use super::ledger::{Ledger, nanos, seconds};

/// A drain that is under way. All times are true times in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Drain {
    pub(super) worker: WorkerId,
    commanded_at: u64,
    announced_at: u64,
    /// A partition that the worker still owned when the kit last read the store.
    kept: u16,
    interval: u64,
    timeout: u64,
}

impl Drain {
    pub(super) fn new(expected: &Expectations, worker: WorkerId, kept: u16, now: u64) -> Self {
        let interval = nanos(expected.group.interval());
        let timeout = nanos(expected.drain_timeout());
        Self { worker, commanded_at: now, announced_at: now, kept, interval, timeout }
    }

    /// Checks the drain against the store's view after a request. Returns the updated drain, or
    /// `None` once the worker has released all partitions.
    pub(super) fn follow(mut self, ledger: &mut Ledger, view: &View) -> Option<Self> {
        self.check_duration(ledger);
        let worker = view.workers.iter().find(|worker| worker.id == self.worker)?;
        let Some(kept) = worker.partitions.iter().next() else {
            self.check_release(ledger);
            return None;
        };
        self.kept = kept;
        // The worker announces its drain right after its last request as a member. So the time of
        // the announcement is taken to be the last time at which the view did not yet show the
        // worker as leaving. Cap that time at one interval after the drain command. Otherwise, a
        // worker that ignores the command would never exceed the time limit, and the case would
        // never end.
        if !is_leaving(worker) {
            self.announced_at = ledger.now().min(self.commanded_at + self.interval);
        }
        Some(self)
    }

    /// Fails if the drain has outlasted the notice and the timeout.
    pub(super) fn check_duration(&self, ledger: &mut Ledger) {
        // If the timeout is much shorter than the notice period, the kit cannot tell a leaked hold
        // from a prompt release. In that case, fail only a drain that never seems to end.
        let limit = if self.timeout < self.interval / 8 {
            10 * self.interval
        } else {
            self.timeout + self.interval / 4
        };
        if self.has_lasted(ledger, limit) {
            self.fail(ledger);
        }
    }

    /// Fails if the worker has released its last partition only after the timeout, unless a job
    /// that has just completed explains the delay.
    fn check_release(&self, ledger: &mut Ledger) {
        // Skip short timeouts, because the notice period alone could make a correct drain last that
        // long.
        if self.timeout <= self.interval / 2 || !self.has_lasted(ledger, self.timeout) {
            return;
        }
        let Some(task) = ledger.tasks().get(usize::from(self.kept)) else { return };
        let has_just_completed = task.completed_at >= Some(ledger.now() - self.interval / 8);
        if !has_just_completed || task.abandoned_at >= Some(self.announced_at) {
            self.fail(ledger);
        }
    }

    fn has_lasted(&self, ledger: &Ledger, duration: u64) -> bool {
        // The worker's clock may run fast, so its timeout can pass early in true time. Allow 0.5 %
        // for that.
        ledger.now() - self.announced_at >= duration - duration / 200
    }

    fn fail(&self, ledger: &mut Ledger) {
        let description = format!(
            "a move is too slow: a drained worker kept partition {} until its drain timeout of {}, \
             because a hold did not end",
            self.kept,
            seconds(self.timeout)
        );
        let task = usize::from(self.kept);
        let task = if task < ledger.tasks().len() { Some(task) } else { None };
        ledger.fail(Problem::SlowMove, task, description);
    }
}

/// Returns whether the worker is drained or shuts down.
pub(super) fn is_leaving(worker: &WorkerView) -> bool {
    worker.phase == Phase::Leaving
}
