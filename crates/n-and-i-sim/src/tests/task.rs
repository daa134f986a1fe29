//! The generated work on one task. It uses only the public interface, and checks each future
//! against its documentation.

use std::fmt;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_lite::future::{or, poll_once};
use futures_util::FutureExt;
use n_and_i::{DrainWindow, Lease, Partition, Task};

use super::ledger::{Job, Owner, SharedLedger};
use super::release::Release;
use super::watchdog::Watchdog;
use crate::Time;
use crate::random::Random;

/// The longest that a task tries to clean up after `is_live()` has returned false.
const CLEAN_UP: Duration = Duration::from_secs(10);

pub(super) type Outcome<T = ()> = Result<T, &'static str>;

/// The payload of a generated panic.
pub(super) struct InjectedPanic;

/// The state that all tasks of one worker share.
pub(super) struct Worker {
    pub(super) owner: Owner,
    pub(super) release: Release,
    pub(super) time: Time,
    pub(super) ledger: SharedLedger,
    pub(super) watchdog: Option<Arc<Watchdog>>,
    pub(super) random: Mutex<Random>,
    pub(super) failures: AtomicU32,
    /// Whether every job fails during storms.
    pub(super) is_broken: bool,
    pub(super) trace: bool,
}

impl Worker {
    /// Serves a task of a partition. `refused` records that `is_live()` has returned false to any
    /// of the partition's tasks. That task's loop has then ended, so the work must not resume.
    pub(super) async fn serve(
        &self,
        task: u8,
        partition: &Partition,
        refused: &AtomicBool,
    ) -> Outcome {
        const RESUMED: &str = "is_live() returned true after false";
        if self.release.consumer.only_pauses() {
            return self.serve_while_live(task, partition).await;
        }
        while partition.is_live() {
            self.check(!refused.load(Ordering::Relaxed), RESUMED);
            self.job(task, partition).await?;
        }
        refused.store(true, Ordering::Relaxed);
        self.note(format_args!("is_live() returns false to task {task}"));
        if self.chance_in_storm(0.2) {
            self.ledger.lock().count("clean-ups", 1);
            self.disturb(CLEAN_UP);
            self.time.sleep(self.up_to(CLEAN_UP)).await;
            self.check(!partition.is_live(), RESUMED);
        }
        Ok(())
    }

    pub(super) async fn serve_while_live(&self, task: u8, ownership: &impl Ownership) -> Outcome {
        if self.release.consumer.only_pauses() {
            Box::pin(self.serve_without_check(task, ownership)).await;
            return Ok(());
        }
        while ownership.is_live() {
            self.job(task, ownership).await?;
        }
        Ok(())
    }

    /// Alternates synchronous jobs and pauses. In a storm, only cancellation ends the loop.
    ///
    /// Virtual time stands still during a poll, so a loop that never yields would hang instead of
    /// missing its deadline. It is reported at its first pause that does not yield.
    async fn serve_without_check(&self, task: u8, ownership: &impl Ownership) {
        let interval = self.release.interval;
        while self.chance_in_storm(1.0) || ownership.is_live() {
            self.check(ownership.may_finish(), "a job began after the drain deadline");
            let _job = Job::begin(&self.ledger, task, self.owner, ownership.token());
            let at_most = interval * self.random().pick(&[0, 1, 2, 4]);
            let began = self.time.now();
            let mut pause = pin!(self.pause(ownership, at_most));
            if poll_once(pause.as_mut()).await.is_some() {
                return self.check(false, &format!("pause({at_most:?}) did not yield"));
            }
            pause.await;
            if self.time.now() == began && !at_most.is_zero() {
                // `pause` returned at once, because the lease has ended. A real loop would spin
                // until it is cancelled, but virtual time stands still while it spins. So sleep
                // instead.
                self.ledger.lock().count("pauses while draining", 1);
                self.disturb(interval / 4);
                self.time.sleep(self.up_to(interval / 4)).await;
            }
        }
    }

    /// Runs one job and the pause after it. The ledger counts both as work, so a task has no gaps
    /// in which a short overlap with another owner could hide.
    async fn job(&self, task: u8, ownership: &impl Ownership) -> Outcome {
        let Release { consumer, interval, .. } = self.release;
        let token = ownership.token();
        let job = Job::begin(&self.ledger, task, self.owner, token);
        let is_long = self.chance_in_storm(consumer.long_jobs);
        let duration = self.up_to(if is_long { Duration::from_secs(25) } else { interval / 2 });
        if is_long {
            self.note(format_args!("task {task} begins a job of {duration:.3?}"));
            self.disturb(duration);
        }
        let work =
            self.on_time("cancellation", self.time.sleep(duration), || !ownership.may_finish());
        if is_long && self.random().chance(0.3) {
            let closed = Box::pin(self.closed(ownership.drain_window()));
            if or(closed.map(|()| true), work.map(|()| false)).await {
                return Ok(());
            }
        } else {
            work.await;
        }
        // After a suspend, Tokio may poll a task that the work has spawned before the work is
        // dropped. All other jobs rely on being dropped in time.
        if !consumer.spawns_tasks() || ownership.may_finish() {
            job.commit();
            self.check(ownership.token() == token, "the token changed during a job");
        }
        if self.chance_in_storm(if self.is_broken { 1.0 } else { consumer.failures }) {
            return self.inject_failure(task);
        }
        self.pause(ownership, interval + self.up_to(3 * interval)).await;
        Ok(())
    }

    fn inject_failure(&self, task: u8) -> Outcome {
        self.note(format_args!("task {task} fails"));
        self.expect_backoff();
        let panics = self.random().chance(0.5);
        self.ledger.lock().count(if panics { "panics" } else { "failures" }, 1);
        if panics {
            resume_unwind(Box::new(InjectedPanic));
        }
        Err("injected failure")
    }

    /// Declares a disturbance that outlasts the backoff with which `run_each` restarts failed work,
    /// including its jitter.
    pub(super) fn expect_backoff(&self) {
        let earlier = self.failures.fetch_add(1, Ordering::Relaxed);
        self.disturb(Duration::from_millis(1_500 << earlier.min(6)));
    }

    async fn pause(&self, ownership: &impl Ownership, duration: Duration) {
        let end = self.time.now().saturating_add(duration);
        let is_due = || self.time.now() >= end || ownership.remaining().is_zero();
        self.on_time("pause()", ownership.pause(duration), is_due).await;
        // `is_due` reads the lease, and a `Partition` remembers that its end was seen. The check
        // could thus hide a bug that shows only if nobody reads the lease. So only the few workers
        // with a watchdog make it.
        self.check(self.watchdog.is_none() || is_due(), "pause() is early");
    }

    pub(super) async fn ended(&self, ownership: &impl Ownership) {
        self.on_time("ended()", ownership.ended(), || ownership.remaining().is_zero()).await;
        self.check(!ownership.is_live(), "ended() is early");
    }

    pub(super) async fn closed(&self, window: DrainWindow) {
        self.on_time("closed()", window.closed(), || !window.is_open()).await;
        self.check(!window.is_open(), "closed() is early");
    }

    /// Awaits `future`. If the process has a watchdog, fails the run when the future misses a
    /// wake-up, or stays pending although `is_due` returns true.
    pub(super) async fn on_time<F: Future>(
        &self,
        name: &str,
        future: F,
        is_due: impl Fn() -> bool,
    ) -> F::Output {
        let Some(watchdog) = &self.watchdog else { return future.await };
        Box::pin(watchdog.watch(future, is_due, || self.check(false, &format!("{name} is late"))))
            .await
    }

    pub(super) fn check(&self, holds: bool, violation: &str) {
        if !holds {
            let mut ledger = self.ledger.lock();
            let worker = ledger.describe(self.owner);
            ledger.fail(&format!("{violation}: {worker}, {:?}", self.release.consumer));
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.ledger.lock().history.pods[self.owner.pod].asked_to_stop.is_some()
    }

    /// Declares that the consumer itself may hold up tasks for this long.
    pub(super) fn disturb(&self, duration: Duration) {
        self.ledger.lock().history.disturb(duration);
    }

    pub(super) fn note(&self, text: fmt::Arguments<'_>) {
        if self.trace {
            self.time.note(format!("consumer {}: {text}", self.owner.worker));
        }
    }

    pub(super) fn random(&self) -> MutexGuard<'_, Random> {
        self.random.lock().unwrap()
    }

    pub(super) fn chance_in_storm(&self, probability: f64) -> bool {
        self.random().chance(probability) && self.ledger.lock().history.is_storming
    }

    pub(super) fn up_to(&self, longest: Duration) -> Duration {
        longest.mul_f64(self.random().unit())
    }
}

/// The methods that `Lease`, `Partition` and `Task` have in common.
pub(super) trait Ownership: Sync {
    fn is_live(&self) -> bool;
    fn may_finish(&self) -> bool;
    fn remaining(&self) -> Duration;
    fn token(&self) -> i64;
    fn drain_window(&self) -> DrainWindow;
    fn ended(&self) -> impl Future<Output = ()> + Send;
    fn pause(&self, at_most: Duration) -> impl Future<Output = ()> + Send;
}

macro_rules! forward_to_inherent_methods {
    () => {
        fn is_live(&self) -> bool {
            self.is_live()
        }
        fn may_finish(&self) -> bool {
            self.may_finish()
        }
        fn remaining(&self) -> Duration {
            self.remaining()
        }
        fn drain_window(&self) -> DrainWindow {
            self.drain_window()
        }
        fn token(&self) -> i64 {
            self.token()
        }
        fn ended(&self) -> impl Future<Output = ()> + Send {
            self.ended()
        }
        fn pause(&self, at_most: Duration) -> impl Future<Output = ()> + Send {
            self.pause(at_most)
        }
    };
}

impl<S> Ownership for Lease<S> {
    forward_to_inherent_methods!();
}

impl Ownership for Partition {
    forward_to_inherent_methods!();
}

impl Ownership for Task<u8, u32> {
    forward_to_inherent_methods!();
}
