//! The channel between the driver and the consumer.

mod placement;
mod routing;
mod vitals;

use std::fmt;
use std::mem;
use std::num::NonZeroU32;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use n_and_i_core::Instant;
use n_and_i_core::partitions::PartitionSet;

use crate::config::{Group, Profile};
use crate::ownership::{Failures, Loads, Reason, Running, SharedLife};
use crate::registry::RegistrationError;
use crate::runtime::{Time, WorkerClock};
use routing::Routing;

pub(crate) use placement::Drain;
pub(crate) use routing::Route;

type Change = crate::ownership::Change<()>;
type Lease = crate::ownership::Lease<()>;
pub(crate) type Signal = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Carries changes to the consumer and commands to the driver. A new change replaces an unread one, so a slow
/// consumer never delays the driver. Also holds the group and the clock, which both sides share.
pub(crate) struct Mailbox {
    pub(crate) group: Group,
    pub(crate) time: Time,
    pub(crate) loads: Loads,
    state: Mutex<State>,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct State {
    unread: Option<Change>,
    /// The current lease, even if the consumer has not read it yet.
    lease: Option<Lease>,
    /// The latest change that the consumer read: `Ok` for a lease, or the idle reason.
    delivered: Option<Result<(), Reason>>,
    /// The error of the latest request, if it failed.
    error: Option<Arc<RegistrationError>>,
    /// The time of the latest renewal, if `has_renewed`. An `Option` would take 8 bytes more.
    renewed_at: Instant,
    has_renewed: bool,
    members: Option<NonZeroU32>,
    finished: bool,
    end: Option<StopReason>,
    command: Option<Command>,
    /// Whether user code reads the stream directly, and so might never acknowledge a drain.
    is_manual_loop: bool,
    /// Whether the consumer has drained the tasks that its latest change revoked.
    is_drained: bool,
    /// Set if the consumer is `run_each`. Boxed, because most workers of a large process have none.
    running: Option<Box<Running>>,
    extras: Option<Box<Extras>>,
    consumer: Option<Waker>,
    driver: Option<Waker>,
}

/// State that is allocated on first use.
#[derive(Default)]
struct Extras {
    signals: Vec<Signal>,
    routing: Option<Routing>,
    failures: Option<Failures>,
    profile: Option<Profile>,
    drain: Drain,
    /// Whether the partitions come from the legacy protocol, which cannot drain.
    is_legacy: bool,
}

/// A command to the driver, in ascending order of priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Command {
    /// Start a graceful shutdown.
    Leave,
    /// The consumer has drained its revoked tasks. This completes a graceful shutdown.
    Drained,
    /// Stop at once.
    Stop,
}

/// Why the driver ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum StopReason {
    /// A shutdown was requested. A worker with a lease emits one last idle change.
    Stopped,
    /// The stream was dropped, so no consumer is left.
    Dropped,
    /// The registry or the runtime panicked, and the driver with it.
    Panicked,
}

impl StopReason {
    /// The reason in one lower-case word.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Dropped => "dropped",
            Self::Panicked => "panicked",
        }
    }
}

impl Mailbox {
    pub(crate) fn new(mut group: Group, time: Time, loads: Loads) -> Self {
        group.clock = WorkerClock::of(&time);
        Self { group, time, loads, state: Mutex::default() }
    }

    // ---- the driver's side ----

    /// Applies the new assignment to the partition tasks. Call this before revoking the previous lease, so
    /// that retained partitions see no interruption.
    pub(crate) fn apply_ownership(&self, owned: Result<&Lease, Reason>) {
        let mut state = self.lock();
        state.lease = owned.ok().cloned();
        let lives = state.running.as_ref().map(|running| running.lives());
        drop(state);
        for life in lives.unwrap_or_default() {
            life.apply(owned);
        }
    }

    /// Sends a change to the consumer, replacing any unread change.
    pub(crate) fn post(&self, mut change: Change) {
        let mut state = self.lock();
        let replaced = state.unread.take();
        state.lease = change.lease();
        if state.delivered == Some(Ok(())) {
            // Keep the earliest unread drain window, which covers the lease that the consumer is working on.
            change.drain = replaced.and_then(|replaced| replaced.drain).or(change.drain);
        } else {
            change.drain = None;
        }
        // Notify an idle consumer again only of a lease or of a new, persistent reason.
        let reason = change.reason();
        let should_notify = match state.delivered {
            Some(Err(previous)) => {
                reason.is_none_or(|new| new == Reason::NoPartition && new != previous)
            }
            _ => true,
        };
        if should_notify {
            state.unread = Some(change);
        }
        wake(state.consumer.take(), state);
    }

    /// Ends the stream, and returns why the driver stopped.
    pub(crate) fn finish(&self, panicked: bool) -> StopReason {
        let mut state = self.lock();
        state.finished = true;
        if panicked {
            state.end = Some(StopReason::Panicked);
        }
        let end = *state.end.get_or_insert(StopReason::Stopped);
        let signals = state.extras.as_mut().map(|extras| mem::take(&mut extras.signals));
        let driver = state.driver.take();
        wake(state.consumer.take(), state);
        // Drop these outside the lock: their destructors are user code, which may call `stop`.
        drop((signals, driver));
        // Close a directory that no side loop serves.
        drop(self.take_directory());
        self.apply_ownership(Err(Reason::Stopped));
        end
    }

    /// Polls for a command with a higher priority than `last_command`. Moves new shutdown signals to
    /// `signals`.
    pub(crate) fn poll_command(
        &self,
        cx: &mut Context<'_>,
        signals: &mut Vec<Signal>,
        last_command: Option<Command>,
    ) -> Poll<Command> {
        let mut state = self.lock();
        if let Some(extras) = &mut state.extras {
            signals.append(&mut extras.signals);
        }
        let has_drained = state.lease.is_none() && self.is_drained(&state);
        let command = match state.command {
            Some(Command::Leave) if has_drained && last_command == Some(Command::Leave) => {
                Some(Command::Drained)
            }
            command => command,
        };
        if let Some(command) = command.filter(|&command| Some(command) > last_command) {
            return Poll::Ready(command);
        }
        let replaced = register_waker(&mut state.driver, cx);
        drop(state);
        drop(replaced);
        Poll::Pending
    }

    /// Returns the drain timeout for a rebalance.
    pub(crate) fn time_to_finish(&self) -> Duration {
        let limit = self.group.time_to_finish();
        let is_short = self.lock().is_manual_loop && !self.group.has_time_to_finish();
        if is_short { limit.min(self.group.interval()) } else { limit }
    }

    /// Returns whether the consumer has read every change and drained its revoked tasks.
    pub(crate) fn has_finished(&self) -> bool {
        let state = self.lock();
        state.running.is_none() && self.is_drained(&state)
    }

    fn is_drained(&self, state: &State) -> bool {
        state.is_drained && state.unread.is_none() && state.draining_permits(&self.time).is_empty()
    }

    /// Returns the `revoked` partitions on which `run_each` runs no work and no permit is held. The caller must
    /// release them.
    pub(crate) fn take_drained(&self, revoked: &PartitionSet) -> PartitionSet {
        let mut state = self.lock();
        let held = if revoked.is_empty() {
            PartitionSet::new()
        } else {
            state.draining_permits(&self.time)
        };
        state
            .running
            .as_mut()
            .map(|running| running.take_drained(&revoked.difference(&held)))
            .unwrap_or_default()
    }

    // ---- the consumer's side ----

    /// Polls for the unread change, or `None` at the end of the stream. `has_drained` acknowledges that no
    /// work runs on revoked tasks.
    pub(crate) fn poll_take(
        &self,
        cx: &mut Context<'_>,
        has_drained: bool,
    ) -> Poll<Option<Change>> {
        let mut state = self.lock();
        if let Some(change) = state.unread.take() {
            state.is_drained = false;
            state.delivered = Some(change.reason().map_or(Ok(()), Err));
            return Poll::Ready(Some(change));
        }
        if state.finished {
            return Poll::Ready(None);
        }
        let replaced = register_waker(&mut state.consumer, cx);
        // Wake the driver, which may be waiting to release tasks.
        let should_notify = has_drained && !state.is_drained;
        state.is_drained |= has_drained;
        let driver = state.driver.take_if(|_| should_notify);
        wake(driver, state);
        drop(replaced);
        Poll::Pending
    }

    /// Records whether user code reads the stream directly instead of through `run` or `run_each`.
    pub(crate) fn set_manual_loop(&self, is_manual_loop: bool) {
        self.lock().is_manual_loop = is_manual_loop;
    }

    /// Acknowledges that the tasks revoked by the consumer's latest change are drained.
    pub(crate) fn finish_work(&self) {
        let mut state = self.lock();
        state.is_drained = true;
        wake(state.driver.take(), state);
    }

    /// Tracks drains per partition from now on, for `run_each`.
    pub(crate) fn enable_partition_tasks(&self) {
        self.lock().running.get_or_insert_default();
    }

    /// Returns the partitions of the current lease if it is live.
    pub(crate) fn partitions(&self) -> Vec<i32> {
        let lease = self.lock().lease.clone();
        lease
            .filter(Lease::is_live)
            .and_then(|lease| lease.tasks().partitions.clone())
            .unwrap_or_default()
    }

    /// Returns the live lease that covers this partition.
    pub(crate) fn lease_on(&self, number: i32) -> Option<Lease> {
        let lease = self.lock().lease.clone();
        // Checked without the lock, because `is_live` may wake a task.
        lease.filter(|lease| lease.is_live() && lease.tasks().contains_partition(number))
    }

    /// Registers a partition task, or returns `None` if the partition is not owned. `is_working` is false for
    /// a task in backoff.
    pub(crate) fn begin_task(&self, number: i32, is_working: bool) -> Option<Arc<SharedLife>> {
        loop {
            let lease = self.lease_on(number)?;
            let mut state = self.lock();
            if state.lease.as_ref().is_some_and(|latest| latest.is(&lease)) {
                let life = SharedLife::new(number, lease, self.time.clone(), self.loads.clone());
                state.running.get_or_insert_default().insert(Arc::clone(&life), is_working);
                state.is_drained &= !is_working;
                return Some(life);
            }
        }
    }

    /// Unregisters a partition task, and wakes the driver to release the partition if it is revoked.
    pub(crate) fn end_task(&self, life: &SharedLife) {
        life.end();
        let mut state = self.lock();
        if let Some(running) = &mut state.running {
            running.remove(life.number);
        }
        wake(state.driver.take(), state);
    }

    /// Returns whether any partition task is running.
    pub(crate) fn is_busy(&self) -> bool {
        self.lock().running.as_ref().is_some_and(|running| running.is_working())
    }

    /// Whether the worker was asked to stop, or has stopped.
    pub(crate) fn is_stopping(&self) -> bool {
        let state = self.lock();
        state.finished || state.command.is_some()
    }

    /// Requests a graceful shutdown. A repeated request or a dropped stream forces the stop. Keeps the first
    /// reason.
    pub(crate) fn request_stop(&self, end: StopReason) {
        let mut state = self.lock();
        let is_first = state.command.is_none() && end == StopReason::Stopped;
        state.command = Some(if is_first { Command::Leave } else { Command::Stop });
        state.end.get_or_insert(end);
        let lease = state.lease.clone().filter(|_| end == StopReason::Dropped);
        wake(state.driver.take(), state);
        // Revoke outside the lock, because it calls wakers.
        if let Some(lease) = lease {
            lease.revoke();
        }
    }

    /// Whether the driver panicked.
    pub(crate) fn has_panicked(&self) -> bool {
        self.lock().end == Some(StopReason::Panicked)
    }

    /// Adds a shutdown signal for the driver to poll.
    pub(crate) fn add_signal(&self, signal: Signal) {
        let mut state = self.lock();
        if state.finished {
            return;
        }
        state.extras.get_or_insert_default().signals.push(signal);
        wake(state.driver.take(), state);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Poisoning is harmless: no critical section can leave the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Stores the task's waker if it has changed. Returns the previous waker, which the caller must drop outside
/// the lock.
fn register_waker(waker: &mut Option<Waker>, cx: &Context<'_>) -> Option<Waker> {
    if waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
        return None;
    }
    waker.replace(cx.waker().clone())
}

/// Unlocks before waking, because a waker runs arbitrary code that may need the lock.
fn wake(waker: Option<Waker>, state: MutexGuard<'_, State>) {
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        f.debug_struct("Mailbox")
            .field("group", &self.group)
            .field("time", &self.time)
            .field("unread", &state.unread)
            .field("finished", &state.finished)
            .field("end", &state.end)
            .finish_non_exhaustive()
    }
}
