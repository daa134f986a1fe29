//! One partition's runs, in the set where the runs of all partitions take turns.
//!
//! **No run may outlive its partition.** `run_each` ensures that by dropping the partition's work
//! at the drain deadline. But the runs are not inside that work, so [`ActiveRuns`] removes them
//! from the set when it is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use n_and_i_core::Instant;

use crate::mutex::lock;
use crate::ownership::TaskLease;
use crate::reports::FirstPanic;
use crate::run::fair_set::{FairSet, FutureKey};
use crate::run::outcome::catch_panic;

/// The runs that a runner has started, until it has handled their ends. Dropping it drops them.
pub(super) struct ActiveRuns<'a, K, R> {
    /// Only the loop's own task uses the set: the lock merely keeps that task `Send`.
    set: &'a Mutex<FairSet<R>>,
    first_panic: &'a FirstPanic,
    runs: BTreeMap<K, ActiveRun>,
}

struct ActiveRun {
    /// Tells the run to end.
    lease: Arc<TaskLease>,
    /// Stale from the run's end until the runner learns of it. The set ignores a stale key.
    future: FutureKey,
}

impl<'a, K, R> ActiveRuns<'a, K, R> {
    pub(super) fn new(set: &'a Mutex<FairSet<R>>, first_panic: &'a FirstPanic) -> Self {
        Self { set, first_panic, runs: BTreeMap::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Makes all runs urgent, and wakes them, so that they notice the end of the partition's lease.
    pub(super) fn revoke_all(&self) {
        for run in self.runs.values() {
            lock(self.set).set_urgent(run.future, true);
            run.lease.wake();
        }
    }

    /// Drops all runs, and returns the keys of those that had not ended.
    pub(super) fn drop_all(&mut self) -> Vec<K> {
        let mut unfinished = Vec::new();
        // The keys are the user's too, so catch the panic of either destructor. It must not keep
        // the remaining runs alive.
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
    /// Adds a run, which begins in its first turn. The roster starts none for a key that has one.
    pub(super) fn start(&mut self, key: K, lease: Arc<TaskLease>, run: R) {
        // Look the key up first. If the user's `Ord` panics, no run is then left in the set.
        let entry = self.runs.entry(key);
        entry.or_insert_with(|| ActiveRun { lease, future: lock(self.set).push(run) });
    }

    /// Tells a run to return by `deadline`, and makes it urgent.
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
