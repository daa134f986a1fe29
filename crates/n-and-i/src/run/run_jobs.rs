//! The loop that runs jobs under one lease on a pair.
//!
//! A *pass* loads a list of tasks, and starts a job for each. It does not wait for the jobs to end,
//! so a list can be older than the end of a job, and still name its task. A pass therefore skips
//! the tasks that were running *before* its load began.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, join, select};
use n_and_i_core::Instant;

use super::backoff::{Backoff, with_jitter};
use super::fair_set::FairSet;
use super::outcome::describe_panic;
use super::task_warnings::TaskWarnings;
use crate::config::{JobOptions, Pairs};
use crate::log_target::TARGET;
use crate::ownership::Lease;
use crate::runtime::{first_of, yield_now};
use crate::telemetry::metrics;
use crate::worker::Hub;

/// How long a pass waits to start one job before it warns, unless two intervals are longer.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often a waiting job looks for a renewal, which wakes nobody.
const CHECKS_PER_INTERVAL: u32 = 100;

impl Lease<Pairs> {
    /// Loads the tasks that are due once per period, and runs `job` for each, a limited number at a
    /// time. Returns when the lease and the jobs have ended. Call it in [`run`](crate::Peers::run).
    ///
    /// `load` returns a unique key and a value for each task. The next load waits until these jobs
    /// have started, but not until they have ended. So a row can change before its job starts.
    ///
    /// - **A task is skipped if its job was running when the load began.** So a job that marks its
    ///   row as done needs no claim, unless `load` reads from a replica or a cache.
    /// - **An error, a panic or a timeout affects only its task**, which is skipped for a backoff
    ///   from a second up to 90 seconds. It is logged as `task failed`. A failed load is retried
    ///   likewise. In tests, check [`caught_panic`](crate::Handle::caught_panic).
    /// - **`load` gets the keys that will be skipped.** A query with a `LIMIT` must exclude them,
    ///   or failing rows can fill it.
    /// - **A task fails without a job unless the lease [owns](Lease::owns) its key**, whose sign is
    ///   ignored. If you share tasks by a hash or a tenant, use a key type of your own, and
    ///   implement `From<YourKey> for i128` to return that number.
    /// - **No job starts after the lease has ended.** Jobs are cancelled at the [drain
    ///   deadline](Lease::drain_window), which [`JobOptions::with_guaranteed_time`] avoids. A load
    ///   that omits a task does not cancel its job.
    ///
    /// The jobs take turns inside this future, so they must not block. Let an async closure borrow
    /// what it uses, because with `move` it may not implement `Fn`.
    ///
    /// ```
    /// # use std::io;
    /// # use n_and_i::{JobOptions, Lease};
    /// # async fn unsent(_: &Lease, _: Vec<i64>) -> io::Result<Vec<(i64, String)>> { Ok(vec![]) }
    /// # async fn send_and_mark(id: i64, text: String) -> io::Result<()> { Ok(()) }
    /// # async fn example(lease: Lease, options: JobOptions) {
    /// lease.run_jobs(&options, |skipped| unsent(&lease, skipped), send_and_mark).await;
    /// # }
    /// ```
    pub async fn run_jobs<K, V, L, LE, J, JE>(
        &self,
        options: &JobOptions,
        mut load: impl FnMut(Vec<K>) -> L,
        job: impl Fn(K, V) -> J,
    ) where
        K: Into<i128> + Ord + Clone + Debug,
        L: Future<Output = Result<Vec<(K, V)>, LE>>,
        LE: Display,
        J: Future<Output = Result<(), JE>>,
        JE: Display,
    {
        let Some(hub) = &self.hub::<Hub>() else { return };
        let warnings = &TaskWarnings::new(Arc::clone(hub));
        let (job, caller) = (&job, &Caller { lease: self, hub, options });
        let mut jobs = Jobs::new(hub, warnings);
        let passes = async {
            let mut backoff = Backoff::default();
            loop {
                let mut pause = hub.time.sleep_for(options.period);
                let skipped = jobs.busy_keys();
                let keys = skipped.iter().cloned().collect();
                let loading = pin!(caller.attempt(options.load_timeout, || load(keys)));
                match jobs.run_beside(loading).await {
                    Some(Ok(tasks)) => {
                        backoff = Backoff::default();
                        let mut listed = BTreeSet::new();
                        for (key, value) in tasks {
                            if !listed.insert(key.clone()) {
                                warnings.task_failed(None, &key, "its key was loaded twice", None);
                            } else if !skipped.contains(&key) {
                                jobs.run_until_one_may_start(caller).await;
                                jobs.add(key.clone(), caller.run_job(key, value, job));
                            }
                        }
                    }
                    Some(Err(error)) => {
                        metrics::work_failed(&hub.group);
                        warnings.load_failed(&error);
                        pause = hub.time.sleep_for(backoff.next_delay());
                    }
                    None => return,
                }
                // Always yield, because a load that never waits may have outlasted the period.
                jobs.run_beside(pin!(join(yield_now(), pause))).await;
            }
        };
        let summaries = pin!(warnings.summarize());
        first_of(pin!(self.ended()), pin!(first_of(pin!(passes), summaries))).await;
        first_of(pin!(self.drain_window().closed()), pin!(jobs.run_until_below(1))).await;
    }
}

/// The result of a load or a job, with the text of its failure. `None` if the lease did not let it
/// start or finish.
type Attempt<T> = Option<Result<T, String>>;

/// Calls the user's code, as far as the lease allows.
struct Caller<'a> {
    lease: &'a Lease,
    hub: &'a Hub,
    options: &'a JobOptions,
}

impl Caller<'_> {
    async fn run_job<K: Into<i128> + Clone, V, E: Display, J: Future<Output = Result<(), E>>>(
        &self,
        key: K,
        value: V,
        job: impl Fn(K, V) -> J,
    ) -> (K, Attempt<()>) {
        if !self.lease.owns(key.clone().into().saturating_abs()) {
            return (key, Some(Err("another worker owns it: load only `key % n = i`".into())));
        }
        // The pass has waited too, but other jobs may have used up the time since.
        self.wait_for_time().await;
        (key.clone(), self.attempt(self.options.timeout, || job(key, value)).await)
    }

    /// If jobs have guaranteed time, waits until the drain window has room for one, or until the
    /// lease has ended.
    async fn wait_for_time(&self) {
        let Self { lease, hub, options } = self;
        while options.is_guaranteed
            && lease.is_live()
            && lease.drain_window().remaining() <= options.timeout
        {
            lease.pause(hub.group.interval() / CHECKS_PER_INTERVAL).await;
        }
    }

    /// Runs a load or a job, and checks the lease before each poll. The check in `run` is not
    /// enough, because the process can freeze after it, as during the load.
    async fn attempt<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        timeout: Duration,
        start: impl FnOnce() -> F,
    ) -> Attempt<T> {
        let Self { lease, hub, .. } = self;
        if !lease.is_live() {
            return None;
        }
        let mut timer = pin!(hub.time.sleep_for(timeout));
        let work = async { start().await.map_err(|error| format!("{error:#}")) };
        let mut work = pin!(AssertUnwindSafe(work).catch_unwind());
        let caught = poll_fn(|cx| {
            if !lease.is_live() && !lease.may_finish() {
                return Poll::Ready(None);
            }
            if let Poll::Ready(caught) = work.as_mut().poll(cx) {
                return Poll::Ready(Some(caught));
            }
            timer.as_mut().poll(cx).map(|()| Some(Ok(Err(format!("timed out after {timeout:?}")))))
        });
        Some(caught.await?.unwrap_or_else(|panic| {
            let description = describe_panic(&*panic);
            hub.first_panic.record(&description);
            Err(description)
        }))
    }
}

/// Awaits `wait`, and warns once if that exhausts the [`PATIENCE`].
async fn warn_if_stuck(hub: &Hub, cause: &str, wait: impl Future<Output = ()>) {
    let patience = pin!(hub.time.sleep_for(PATIENCE.max(2 * hub.group.interval())));
    if let Either::Right(((), wait)) = select(pin!(wait), patience).await {
        tracing::warn!(target: TARGET, group = hub.group.name(), cause, "no job can start");
        wait.await;
    }
}

/// The running jobs, and the tasks that have failed recently.
struct Jobs<'a, K, F> {
    hub: &'a Hub,
    warnings: &'a TaskWarnings,
    futures: FairSet<F>,
    /// When each job began.
    running: BTreeMap<K, (Backoff, Instant)>,
    /// When each task may start again.
    failed: BTreeMap<K, (Backoff, Instant)>,
    /// Varies the jitter.
    failures: u32,
}

impl<'a, K: Ord + Clone + Debug, F: Future<Output = (K, Attempt<()>)>> Jobs<'a, K, F> {
    fn new(hub: &'a Hub, warnings: &'a TaskWarnings) -> Self {
        let (running, failed) = Default::default();
        Self { hub, warnings, futures: FairSet::new(&hub.time), running, failed, failures: 0 }
    }

    /// Returns the tasks that run or back off. Forgets old failures, whose tasks may be gone.
    fn busy_keys(&mut self) -> BTreeSet<K> {
        let now = self.hub.time.now();
        self.failed.retain(|_, (_, retry_at)| now < retry_at.saturating_add(Backoff::MAX));
        let backing_off = self.failed.iter().filter(|(_, (_, retry_at))| now < *retry_at);
        self.running.iter().chain(backing_off).map(|(key, _)| key.clone()).collect()
    }

    fn add(&mut self, key: K, future: F) {
        let (backoff, _) = self.failed.remove(&key).unwrap_or_default();
        self.running.insert(key, (backoff, self.hub.time.now()));
        self.futures.push(future);
    }

    /// Runs the jobs until `other` completes.
    async fn run_beside<T>(&mut self, mut other: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|cx| match other.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(output),
            Poll::Pending => self.take_turns(cx),
        })
        .await
    }

    /// Runs the jobs until the limit and the drain window have room for one more.
    async fn run_until_one_may_start(&mut self, caller: &Caller<'_>) {
        warn_if_stuck(self.hub, "the limit", self.run_until_below(caller.options.limit)).await;
        warn_if_stuck(self.hub, "the timeout", self.run_beside(pin!(caller.wait_for_time()))).await;
    }

    /// Runs the jobs until fewer than `count` remain.
    async fn run_until_below(&mut self, count: usize) {
        poll_fn(
            |cx| if self.running.len() < count { Poll::Ready(()) } else { self.take_turns(cx) },
        )
        .await;
    }

    /// Runs one slice. It is always pending, so that `run` and the driver get their turn next.
    fn take_turns<T>(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        let running_before = self.running.len();
        self.futures.poll_turns(cx, |(key, result)| {
            let (mut backoff, began) = self.running.remove(&key).unwrap_or_default();
            let Some(Err(error)) = result else { return };
            metrics::work_failed(&self.hub.group);
            let now = self.hub.time.now();
            backoff.ran_for(now.saturating_duration_since(began));
            self.failures = self.failures.wrapping_add(1);
            let delay = with_jitter(backoff.next_delay(), self.failures);
            self.warnings.task_failed(None, &key, &error, Some(delay));
            self.failed.insert(key, (backoff, now.saturating_add(delay)));
        });
        if self.running.len() < running_before {
            // After a plain wake-up, Tokio would run dozens of slices before it sees a timer.
            (self.hub.time.cooperation().wake_after_io)(cx);
        }
        Poll::Pending
    }
}
