//! Decides whether the worker drains: gives up all its partitions, and takes none until it resumes.
//!
//! Commands come from the worker's own process, or from an operator through the store, and the
//! latest one wins. A command only sets the intent. [`Steering::apply`] then moves the lease
//! machine towards it step by step, so commands may follow each other at any speed.
//!
//! A drain that is not forced must not stop all work. It is refused if the worker knows that it is
//! alone. Two workers can still drain at once, each counting on the other, so the drain is also
//! cancelled if it [turns out](last_worker) to have left no member.

mod last_worker;

use core::fmt;
use core::time::Duration;

use crate::partitions::{Machine, Renewed, Says};
use crate::time::Instant;
use last_worker::LastWorkerCheck;

/// A step of a drain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DrainStep {
    /// The drain has begun. A worker with partitions and with other members to take them announces
    /// the drain first, and revokes its partitions a moment later.
    Started,
    /// All partitions are released, because their jobs have ended or the drain timeout has passed.
    Completed,
    /// The drain has left the group without a member, so the worker is about to resume.
    Cancelled,
    /// The worker takes partitions again.
    Resumed,
}

/// Why a worker was not drained. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DrainError {
    /// No other member could take the partitions.
    LastWorker,
    /// The worker is stopping or has stopped.
    Stopped,
}

impl fmt::Display for DrainError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LastWorker => {
                "this is the group's last worker: start another, or force the drain to pause all work"
            }
            Self::Stopped => "the worker is stopping or has stopped",
        })
    }
}

impl core::error::Error for DrainError {}

/// The latest drain command, and how far the worker has carried it out.
#[derive(Debug, Default)]
pub(super) struct Steering {
    /// The latest command.
    intent: DrainIntent,
    /// The drain as the machine knows it.
    progress: DrainProgress,
    /// Whether a graceful shutdown has begun.
    is_stopping: bool,
    /// The stamp of the latest operator's command, which identifies that command. The store repeats
    /// the command with every renewal. Obeying each stamp only once lets the process override it
    /// with a later command of its own.
    obeyed: u64,
    /// Whether the latest renewal showed no other member. It is false while the store recovers from
    /// data loss, because not all members have reported back yet.
    is_alone: bool,
    last_worker: LastWorkerCheck,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum DrainIntent {
    #[default]
    Serve,
    /// Drain, but resume if that leaves the group without a member.
    DrainUnlessLast,
    /// Drain in any case.
    Drain,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum DrainProgress {
    #[default]
    Serving,
    Draining,
    Drained,
}

impl Steering {
    pub(super) const fn wants_drain(&self) -> bool {
        !matches!(self.intent, DrainIntent::Serve)
    }

    pub(super) const fn is_drained(&self) -> bool {
        self.wants_drain() && matches!(self.progress, DrainProgress::Drained)
    }

    /// Returns whether the worker wants no partitions.
    pub(super) const fn is_leaving(&self) -> bool {
        self.is_stopping || self.wants_drain()
    }

    /// Records a drain command of the worker's own process, unless it must be refused.
    pub(super) fn request_drain(
        &mut self,
        is_forced: bool,
        machine: &Machine,
    ) -> Result<(), DrainError> {
        if self.is_stopping || machine.is_stopped() {
            return Err(DrainError::Stopped);
        }
        if is_forced {
            self.intent = DrainIntent::Drain;
        } else if !self.wants_drain() {
            if self.is_alone && machine.lease().is_some() {
                return Err(DrainError::LastWorker);
            }
            self.intent = DrainIntent::DrainUnlessLast;
            // `apply` restarts the check only when it starts a drain. If it has not seen the resume
            // between an earlier drain and this one, it starts none, so restart the check here.
            self.last_worker = LastWorkerCheck::Unannounced;
        }
        Ok(())
    }

    pub(super) const fn request_resume(&mut self) {
        self.intent = DrainIntent::Serve;
    }

    pub(super) const fn handle_leave(&mut self) {
        self.is_stopping = true;
    }

    /// Notes what a lease request that is being sent tells the store.
    pub(super) fn handle_request(&mut self, says: Says) {
        self.last_worker.handle_request(says);
    }

    /// Applies the member count and the operator's command of a renewal. Returns
    /// [`DrainStep::Cancelled`] if the drain has left no member.
    pub(super) fn handle_renewal(
        &mut self,
        now: Instant,
        renewed: &Renewed,
        interval: Duration,
    ) -> Option<DrainStep> {
        self.is_alone = renewed.members == 1 && !renewed.is_filling;
        let was_last = self.last_worker.handle_renewal(now, renewed, interval);
        let is_cancelled = was_last && self.intent == DrainIntent::DrainUnlessLast;
        if is_cancelled {
            self.intent = DrainIntent::Serve;
        }
        // A renewal without a command changes nothing. The store may have lost its data, and a
        // drained worker must not resume because of that.
        if let Some(command) = &renewed.advice.command
            && command.stamp != self.obeyed
        {
            self.obeyed = command.stamp;
            self.intent = if command.drain { DrainIntent::Drain } else { DrainIntent::Serve };
        }
        if is_cancelled { Some(DrainStep::Cancelled) } else { None }
    }

    /// Takes the next step towards the latest command. Call it until it returns `None`.
    pub(super) fn apply(&mut self, now: Instant, machine: &mut Machine) -> Option<DrainStep> {
        match (self.wants_drain(), self.progress) {
            (true, DrainProgress::Serving) => {
                machine.handle_announced_drain(now);
                self.last_worker = LastWorkerCheck::Unannounced;
                self.progress = DrainProgress::Draining;
                Some(DrainStep::Started)
            }
            (true, DrainProgress::Draining)
                if machine.is_drained()
                    && machine.active().is_empty()
                    && machine.giving().is_empty() =>
            {
                self.progress = DrainProgress::Drained;
                Some(DrainStep::Completed)
            }
            (false, DrainProgress::Draining | DrainProgress::Drained) => {
                machine.handle_resume(now);
                self.last_worker = LastWorkerCheck::Idle;
                self.progress = DrainProgress::Serving;
                Some(DrainStep::Resumed)
            }
            _ => None,
        }
    }
}
