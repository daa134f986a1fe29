//! The loop that runs one task per partition.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures_core::stream::FusedStream;
use futures_util::future::Fuse;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::backoff::{Backoff, with_jitter};
use super::budget::Budget;
use super::outcome::{Outcome, cancel};
use crate::config::Partitions;
use crate::log_target::TARGET;
use crate::ownership::{Partition, SharedLife};
use crate::reports::Streak;
use crate::telemetry::metrics;
use crate::telemetry::plain::{PlainDuration, optional_duration};
use crate::worker::Hub;
use crate::worker::Peers;

impl Peers<Partitions> {
    /// Runs `work` as one partition task for each partition that this worker owns, until the worker is
    /// stopped.
    ///
    /// A task starts when its partition is granted. When [`Partition::is_live`] or [`Partition::ended`]
    /// reports a revocation, the task must finish its in-flight jobs and return, which releases the
    /// partition. The other tasks keep running, so each can hold state such as a cache or a connection.
    ///
    /// - **A task must return within the [drain timeout](crate::Config::with_time_to_finish)**, 20 seconds by
    ///   default. Otherwise it is cancelled, with the event `work dropped`.
    /// - **A task that returns early, fails or panics is restarted** with exponential backoff, from a second
    ///   up to a minute. Errors are logged as `work failed`.
    /// - **If a registry outage outlasts the lease**, all tasks end, and restart after the outage. A shorter
    ///   outage interrupts nothing.
    ///
    /// Each task gets a clone of `work`. Wrap state that cannot be cloned in an [`Arc`].
    ///
    /// All partition tasks run inside this future. To use several threads, spawn their work with a handle
    /// that cancels on drop, such as `spawned` of `n-and-i-tokio` or `smol::spawn`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn connect(partition: i32) -> std::io::Result<()> { Ok(()) }
    /// # async fn poll(devices: &()) {}
    /// # async fn example(peers: n_and_i::Peers<n_and_i::Partitions>) -> Result<(), std::io::Error> {
    /// peers
    ///     .run_each(async move |partition| {
    ///         let devices = connect(partition.number()).await?;
    ///         while partition.is_live() {
    ///             poll(&devices).await;
    ///             partition.pause(Duration::from_secs(1)).await;
    ///         }
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the first error of a task during shutdown, when tasks are no longer restarted. The other tasks
    /// drain first.
    ///
    /// # Panics
    /// If the [`Registry`](crate::Registry) or the [`Runtime`](crate::Runtime) panicked in the driver.
    pub async fn run_each<W, F, E>(mut self, work: W) -> Result<(), E>
    where
        W: FnOnce(Partition) -> F + Clone,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let hub = Arc::clone(&self.hub);
        hub.set_manual_loop(false);
        hub.enable_partition_tasks();
        let budget = Budget::default();
        let (mut started, mut tasks) = (BTreeSet::new(), FuturesUnordered::new());
        let (mut to_start, mut first_error) = (VecDeque::from(hub.partitions()), None);
        let limit = hub.with_worker(|worker| worker.machine().max_partitions()).flatten();
        let limit = limit.map_or(usize::MAX, |max| max.get() as usize);
        let (hub, budget) = (&*hub, &budget);
        poll_fn(move |cx| {
            budget.refill();
            loop {
                // A task that has waited in `live` cleans up after the lease has made room for another partition.
                let room = limit.saturating_sub(started.len());
                let new = std::iter::from_fn(|| to_start.pop_front())
                    .filter(|&number| started.insert(number));
                for number in new.take(room.min(Budget::POLLS)) {
                    tasks.push(run_budgeted(hub, budget, number, work.clone()));
                }
                while let Poll::Ready(Some((number, error))) = tasks.poll_next_unpin(cx) {
                    started.remove(&number);
                    first_error = first_error.take().or(error);
                    // It may have been granted again while its task was ending.
                    to_start.extend(hub.lease_on(number).map(|_| number));
                }
                // After the tasks, because this tells the driver whether they have finished.
                if self.is_terminated() || self.poll_change(cx, !hub.is_busy()).is_pending() {
                    break;
                }
                to_start = hub.partitions().into();
            }
            if self.is_terminated() && tasks.is_empty() {
                assert!(!self.has_panicked(), "the driver of this worker panicked");
                return Poll::Ready(first_error.take().map_or(Ok(()), Err));
            }
            if !to_start.is_empty() && started.len() < limit {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }
}

/// Runs [`restart_while_owned`] within the budget.
async fn run_budgeted<W, F, E>(hub: &Hub, budget: &Budget, number: i32, work: W) -> (i32, Option<E>)
where
    W: FnOnce(Partition) -> F + Clone,
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    let mut task = pin!(restart_while_owned(hub, number, work));
    let error = poll_fn(|cx| {
        ready!(budget.poll_spend(cx, 1));
        task.as_mut().poll(cx)
    });
    (number, error.await)
}

/// Runs the work on a partition, and restarts it with backoff. Returns the error of work that fails during shutdown.
async fn restart_while_owned<W, F, E>(hub: &Hub, number: i32, work: W) -> Option<E>
where
    W: FnOnce(Partition) -> F + Clone,
    F: Future<Output = Result<(), E>>,
    E: Display,
{
    let (mut backoff, mut streak) = (Backoff::default(), None::<Streak>);
    while let Some(task) = PartitionTask::begin(hub, number, true) {
        let (began, partition) = (hub.time.now(), Partition::new(&task.life));
        if let Some(streak) = &streak {
            streak.restart(began);
        }
        let work = work.clone();
        let outcome = {
            let supervisor = partition.supervisor();
            let work = AssertUnwindSafe(async move { work(partition).await }).catch_unwind();
            let mut work = pin!(work.fuse());
            let caught = supervisor.run(work.as_mut()).await;
            cancel(|| work.set(Fuse::terminated()));
            Outcome::new(caught)
        };
        let (was_lost, token) = (!task.life.is_live(), task.life.token());
        let is_cancel_safe = task.life.is_cancel_safe();
        drop(task);
        let (group, now) = (hub.group.name(), hub.time.now());
        backoff.ran_for(now.saturating_duration_since(began));
        let delay = (!was_lost).then(|| backoff.next_delay());
        if matches!(outcome, Outcome::Dropped) && !is_cancel_safe {
            metrics::work_dropped(&hub.group);
            tracing::warn!(target: TARGET, group, owned = %format_args!("partitions {number}"), token, "work dropped");
        }
        if let Some(error) = outcome.failure() {
            metrics::work_failed(&hub.group);
            let delay = optional_duration(delay);
            tracing::warn!(target: TARGET, group, partition = number, error, delay, "work failed");
            streak.get_or_insert_with(|| hub.failures.streak(number, None)).fail(now, error);
        } else {
            streak = None;
        }
        let Some(delay) = delay else {
            match outcome {
                Outcome::Returned(Err(error)) if hub.mailbox.is_stopping() => return Some(error),
                _ => continue,
            }
        };
        if let Some(waiting) = PartitionTask::begin(hub, number, false) {
            tracing::debug!(target: TARGET, group, partition = number, delay = %PlainDuration(delay), "work starts again");
            Partition::new(&waiting.life).pause(with_jitter(delay, number.unsigned_abs())).await;
        }
    }
    None
}

/// Keeps a partition task registered with the driver until it is dropped.
struct PartitionTask<'a> {
    hub: &'a Hub,
    life: Arc<SharedLife>,
}

impl<'a> PartitionTask<'a> {
    fn begin(hub: &'a Hub, number: i32, is_working: bool) -> Option<Self> {
        let life = hub.begin_task(number, is_working)?;
        Some(Self { hub, life })
    }
}

impl Drop for PartitionTask<'_> {
    fn drop(&mut self) {
        self.hub.end_task(&self.life);
    }
}
