//! Runs the loads and saves of one partition's keys concurrently, inside the *partition's task*:
//! the work of `run_each` that has called `KeyedState::serve`.
//!
//! A caller can be cancelled at any time, and several callers share one save. So callers only
//! schedule *jobs*, and the partition's task runs them. The partition's *drain window* closes at
//! the *drain deadline*, from which another worker may own the partition. The task checks the
//! window before and after each job, so that no later result counts.
//!
//! A *tenure* is one call of `serve`: a span in which this worker serves the keys of one partition.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use n_and_i_core::Instant;

use super::KeyedState;
use super::entry::{Job, JobOutcome};
use super::error::StateError;
use super::storage::{Save, SaveError, Storage};
use super::table::KeyedTenure;
use crate::registry::BoxError;
use crate::runtime::{first_of, yield_now};
use crate::shards::ShardError;
use crate::telemetry::storage::Operation;

/// How many idle keys are unloaded before other work gets its turn.
const SWEEP_BATCH: usize = 256;
/// The bounds on the pause between two *sweeps*, which unload the keys that have been idle too
/// long.
const MIN_SWEEP_PAUSE: Duration = Duration::from_millis(250);
const MAX_SWEEP_PAUSE: Duration = Duration::from_secs(60);
/// The final saves are given up shortly before the drain deadline: by the group's interval, divided
/// by this number.
const MARGINS_PER_INTERVAL: u32 = 32;

type KeyJob<S> = Job<Arc<<S as Storage>::Value>, <S as Storage>::Version>;
type KeyOutcome<S> = JobOutcome<Arc<<S as Storage>::Value>, <S as Storage>::Version>;

/// Runs the jobs of one tenure. Dropping it closes the tenure and fails the calls that still wait,
/// so that none hangs if `serve` is cancelled.
pub(super) struct Jobs<'a, S: Storage> {
    pub(super) state: &'a KeyedState<S>,
    pub(super) tenure: Arc<KeyedTenure>,
}

impl<S: Storage> Jobs<'_, S> {
    /// Runs jobs until the partition is revoked or its lease expires, and then finishes the pending
    /// saves, as far as the drain deadline allows.
    pub(super) async fn run(&self) -> Result<(), ShardError> {
        // Saves are kept apart, because only they must finish before the partition is released.
        let mut saves = FuturesUnordered::new();
        let mut others = FuturesUnordered::new();
        // Advances all jobs, and is ready whenever no save is running and no job waits to start.
        let mut poll_jobs = |cx: &mut Context<'_>| {
            let table = &self.state.table;
            for key in table.take_scheduled(&self.tenure, cx.waker()) {
                match table.change(&self.tenure, &key, |slot, _, _| slot.entry.start_job()) {
                    Some(job @ Job::Save { .. }) => saves.push(self.work_on(key, job)),
                    Some(job) => others.push(self.work_on(key, job)),
                    None => {}
                }
            }
            // A job that has failed returns its key's backoff, which runs as a further job.
            while let Poll::Ready(Some(backoff)) = saves.poll_next_unpin(cx) {
                others.extend(backoff.map(|(key, job)| self.work_on(key, job)));
            }
            while let Poll::Ready(Some(backoff)) = others.poll_next_unpin(cx) {
                others.extend(backoff.map(|(key, job)| self.work_on(key, job)));
            }
            // A save that has just ended may have scheduled the next one, so check the table too.
            // Scheduling has woken this task, so the next poll starts that save.
            if saves.is_empty() && !table.has_scheduled(&self.tenure) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        };

        // `served` completes after the revocation, once the requests that were admitted before it
        // have ended or run out of time. Until then, keep running their jobs.
        let partition = &self.tenure.partition;
        let mut served = pin!(self.state.shards.serve_without_save(partition, super::Admission));
        let mut sweeps = pin!(self.sweep());
        poll_fn(|cx| {
            _ = poll_jobs(cx);
            _ = sweeps.poll_unpin(cx);
            served.poll_unpin(cx)
        })
        .await?;

        // Refuse further changes, so that the saves below are the last.
        self.state.table.seal(&self.tenure);
        // Return just before the drain deadline, at which the task would be cancelled.
        let margin = self.state.handle().hub.group.interval() / MARGINS_PER_INTERVAL;
        let give_up_at = |deadline: Instant| {
            let elapsed = deadline.saturating_duration_since(Instant::ORIGIN);
            Instant::from_elapsed(elapsed.saturating_sub(margin))
        };
        first_of(pin!(poll_fn(poll_jobs)), pin!(self.tenure.window.reached(give_up_at))).await;
        Ok(())
    }

    /// Runs a job and applies its outcome. If the job has failed, returns the key with a backoff
    /// job, which the caller must run next.
    async fn work_on(&self, key: S::Key, job: KeyJob<S>) -> Option<(S::Key, KeyJob<S>)> {
        // Once the drain window has closed, start nothing. `run` then ends too, and dropping `Jobs`
        // gives the callers their error.
        if !self.tenure.window.is_open() {
            return None;
        }
        let (outcome, weight) = match job {
            Job::Load => self.load(&key).await,
            Job::Save { value, previous, from } => {
                self.save(Save::new(&key, &*value, &*previous, &from)).await
            }
            Job::Backoff(pause) => {
                self.state.handle().hub.time.sleep_for(pause).await;
                (JobOutcome::BackedOff, 0)
            }
        };
        // Because of this check, the storage needs only versions, and no fencing token. If the
        // window is still open, a save was stored before any later owner began to load, so that
        // owner sees it. Otherwise the save may have landed after the next owner's load. That owner
        // then serves reads without it, until its own save conflicts. This is harmless only if the
        // updates in the save are never acknowledged, so drop the outcome.
        if !self.tenure.window.is_open() {
            return None;
        }
        let has_new_value = matches!(outcome, JobOutcome::Loaded(..) | JobOutcome::Saved(_));
        let (backoff, changed) =
            self.state.table.change(&self.tenure, &key, |slot, _, deferred| {
                slot.weight = weight;
                let backoff = slot.entry.end_job(outcome, &mut deferred.effects);
                (backoff, slot.changed.clone())
            })?;
        // Wake the key's watchers.
        if has_new_value && let Some(changed) = changed {
            changed.notify(usize::MAX);
        }
        Some((key, backoff?))
    }

    /// Loads a key. Returns the outcome, and the value's *weight*: how much of the worker's
    /// capacity it takes up. That is 0 after a failure, which leaves the key without a value.
    async fn load(&self, key: &S::Key) -> (KeyOutcome<S>, usize) {
        let storage = &self.state.storage;
        let loaded = self.contain(async {
            let (value, version) = storage.load(key).await?;
            let weight = storage.weight(&value).max(1);
            Ok((JobOutcome::Loaded(Arc::new(value), version), weight))
        });
        loaded.await.unwrap_or_else(|error: BoxError| {
            self.state.failures.record(Operation::Load, self.tenure.partition.number(), &error);
            (JobOutcome::Failed(StateError::LoadFailed(error.into())), 0)
        })
    }

    /// Saves a key. Returns the outcome and the value's weight, as `load` does.
    async fn save(&self, save: Save<'_, S>) -> (KeyOutcome<S>, usize) {
        let storage = &self.state.storage;
        let saved = self.contain(async {
            let weight = storage.weight(save.value).max(1);
            Ok((JobOutcome::Saved(storage.save(save).await?), weight))
        });
        saved.await.unwrap_or_else(|error: SaveError| {
            self.state.failures.record(Operation::Save, self.tenure.partition.number(), &error);
            (JobOutcome::Failed(StateError::of_save(error)), 0)
        })
    }

    /// Runs a call of the storage, and turns a panic, or a hang beyond the timeout, into an error.
    async fn contain<T, E: From<String>>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let timeout = self.state.table.settings(|settings| settings.storage_timeout);
        let timed_out = pin!(self.state.handle().hub.time.sleep_for(timeout));
        match select(pin!(AssertUnwindSafe(call).catch_unwind()), timed_out).await {
            Either::Left((Ok(result), _)) => result,
            Either::Left((Err(_), _)) => Err("the storage panicked".to_owned().into()),
            Either::Right(_) => Err(format!("the storage timed out after {timeout:?}").into()),
        }
    }

    /// Periodically unloads the keys whose idle timeout has passed. Never returns.
    async fn sweep(&self) {
        let table = &self.state.table;
        loop {
            let pause = table.settings(|settings| settings.idle_timeout / 4);
            let pause = pause.clamp(MIN_SWEEP_PAUSE, MAX_SWEEP_PAUSE);
            self.state.handle().hub.time.sleep_for(pause).await;
            while table.unload_expired(&self.tenure, SWEEP_BATCH) {
                yield_now().await;
            }
        }
    }
}

impl<S: Storage> Drop for Jobs<'_, S> {
    fn drop(&mut self) {
        // Make the partition count as revoked for this task. Watchers end on a revocation, and
        // would otherwise go on waiting if `serve` is cancelled while the partition is live.
        self.tenure.partition.abandon();
        let unfinished_saves = self.state.table.close(&self.tenure);
        for _ in 0..unfinished_saves {
            let error = StateError::lease_ended_during_save();
            self.state.failures.record(Operation::Save, self.tenure.partition.number(), &error);
        }
    }
}
