//! Tracks one partition's runs within the set that polls the runs of all partitions.
//!
//! **No run may outlive its partition.** `run_each` drops a partition's work, which is its runner,
//! at the drain deadline. But the runs are stored in the shared set, not inside the runner, so that
//! alone would not drop them. The runner therefore owns an [`ActiveRuns`], which removes the runs
//! from the set when it is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use n_and_i_core::Instant;

use crate::mutex::lock;
use crate::ownership::TaskLease;
use crate::reports::FirstPanic;
use crate::run::fair_set::{FairSet, FutureKey};
use crate::run::outcome::catch_panic;

/// The runs that a runner has started, and whose ends it has not handled yet. Dropping this drops
/// those runs.
pub(super) struct ActiveRuns<'a, K, R> {
    /// The runs of all partitions. Only the task that polls `run_tasks` uses the set, so the lock
    /// is never contended. It is there only to keep that task's future `Send`.
    set: &'a Mutex<FairSet<R>>,
    first_panic: &'a FirstPanic,
    runs: BTreeMap<K, ActiveRun>,
}

struct ActiveRun {
    /// Tells the run to end.
    lease: Arc<TaskLease>,
    /// The run's key in the set. Once the run has ended, this key is stale until the runner handles
    /// the end. That is harmless, because the set ignores stale keys.
    future: FutureKey,
}

impl<'a, K, R> ActiveRuns<'a, K, R> {
    pub(super) fn new(set: &'a Mutex<FairSet<R>>, first_panic: &'a FirstPanic) -> Self {
        Self { set, first_panic, runs: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Wakes all runs, so that they notice that the partition's lease has ended. Also marks them as
    /// urgent in the set, because they must now finish by a deadline.
    pub(super) fn revoke_all(&self) {
        for run in self.runs.values() {
            lock(self.set).set_urgent(run.future, true);
            run.lease.wake();
        }
    }

    /// Drops all runs, and returns the keys of those that had not ended.
    pub(super) fn drop_all(&mut self) -> Vec<K> {
        let mut unfinished = Vec::new();
        // Both the future and the key are the user's types, so either destructor may panic. Catch
        // that panic, or the remaining runs would stay in the set.
        for (key, run) in std::mem::take(&mut self.runs) {
            let future = lock(self.set).remove(run.future);
            if future.is_some() {
                unfinished.push(key);
                catch_panic(self.first_panic, || drop(future));
            } else {
                catch_panic(self.first_panic, || drop(key));
            }
        }
        unfinished
    }
}

impl<K: Ord, R> ActiveRuns<'_, K, R> {
    /// Adds a run, which begins when the set first polls it. The roster never starts a run for a
    /// key that already has one.
    pub(super) fn start(&mut self, key: K, lease: Arc<TaskLease>, run: R) {
        // Look the key up before adding the run to the set. The lookup calls the user's `Ord`, and
        // if that panicked afterwards, the set would keep a run that nobody tracks.
        let entry = self.runs.entry(key);
        entry.or_insert_with(|| ActiveRun { lease, future: lock(self.set).push(run) });
    }

    /// Tells a run to return by `deadline`, and marks it as urgent in the set.
    pub(super) fn stop(&self, key: &K, deadline: Instant) {
        if let Some(run) = self.runs.get(key) {
            lock(self.set).set_urgent(run.future, true);
            run.lease.stop(deadline);
        }
    }

    /// Ends a run at once, and returns its output, unless it had already ended.
    pub(super) fn cancel(&self, key: &K, now: Instant) -> Option<R::Output>
    where
        R: Future,
    {
        let run = self.runs.get(key)?;
        // With a deadline that has passed, the run drops its work on the next poll.
        run.lease.stop(now);
        lock(self.set).poll_now(run.future)
    }

    /// Forgets a run that has ended.
    pub(super) fn forget(&mut self, key: &K) {
        self.runs.remove(key);
    }
}

impl<K, R> Drop for ActiveRuns<'_, K, R> {
    fn drop(&mut self) {
        self.drop_all();
    }
}
