//! Decides whether the worker drains: gives up all its partitions, and takes none until it resumes.
//!
//! Commands come from the worker's own process, or from an operator through the store, and the
//! latest one wins. A command only sets the intent. [`Steering::apply`] then moves the lease
//! machine towards it step by step, so commands may follow each other at any speed.
//!
//! A drain that is not forced must not stop all work in the group, so it is refused if the worker
//! knows that it is the only member. Two workers can still drain at the same time, each expecting
//! the other to take over. So an unforced drain is also cancelled if it [turns out](last_worker) to
//! have left the group without a member.
//!
//! An operator's drain always counts as forced here, because the command-line tool makes its own
//! check.

mod last_worker;

use core::fmt;

use crate::partitions::{Machine, Renewed, Says};
use crate::time::Instant;
use last_worker::LastWorkerCheck;

/// A step in taking a worker out of service, or in putting it back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DrainStep {
    /// The drain has begun. If the worker has partitions and there are other members to take them,
    /// it first announces the drain, and revokes the partitions a moment later.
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
    /// How far the lease machine has got with the command.
    progress: DrainProgress,
    /// Whether a graceful shutdown has begun.
    is_stopping: bool,
    /// The stamp (the id) of the operator's command that was last obeyed. The store repeats that
    /// command with every renewal. The worker obeys it only once, so that the process can override
    /// it with a later command of its own.
    obeyed: u64,
    /// Whether the latest renewal counted exactly one member, which need not be this worker. It is
    /// false while the store recovers from data loss (`Renewed::is_filling`), because not all
    /// members have reported back yet.
    is_alone: bool,
    /// Finds out whether the current drain has left the group without a member.
    last_worker: LastWorkerCheck,
}

/// What the latest command asks of the worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum DrainIntent {
    #[default]
    Serve,
    /// Drain, but resume if that leaves the group without a member.
    DrainUnlessLast,
    /// Drain in any case.
    Drain,
}

/// How far a drain has got.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum DrainProgress {
    #[default]
    Serving,
    /// The machine was told to drain, and may still have partitions.
    Draining,
    /// All partitions are released.
    Drained,
}

impl Steering {
    pub(super) const fn wants_drain(&self) -> bool {
        !matches!(self.intent, DrainIntent::Serve)
    }

    /// Returns whether a drain has released all partitions, and no resume has followed.
    pub(super) const fn is_drained(&self) -> bool {
        self.wants_drain() && matches!(self.progress, DrainProgress::Drained)
    }

    /// Returns whether the worker wants no partitions, because it drains or shuts down.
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
            // `is_alone` only says that the group has exactly one member. This worker is that
            // member if it owns partitions. Otherwise it may be a standby, for example, and
            // draining it stops no work.
            if self.is_alone && machine.lease().is_some() {
                return Err(DrainError::LastWorker);
            }
            self.intent = DrainIntent::DrainUnlessLast;
            // Each drain needs a new last-worker check, which `apply` normally starts. But if a
            // draining worker is resumed and drained again before `apply` runs, `apply` sees one
            // continuous drain and starts no new check. So start the check here too.
            self.last_worker = LastWorkerCheck::Unannounced;
        }
        Ok(())
    }

    pub(super) const fn request_resume(&mut self) {
        self.intent = DrainIntent::Serve;
    }

    /// Records that a graceful shutdown has begun, after which `request_drain` refuses.
    pub(super) const fn handle_leave(&mut self) {
        self.is_stopping = true;
    }

    /// Passes the intent of an outgoing lease request, such as staying or leaving, to the
    /// last-worker check. The check needs it to recognise the request that announces the drain,
    /// whose answer it waits for.
    pub(super) fn handle_request(&mut self, says: Says) {
        self.last_worker.handle_request(says);
    }

    /// Applies the member count and the operator's command that a renewal carries. If an unforced
    /// drain has left the group without a member, cancels the drain and returns
    /// [`DrainStep::Cancelled`].
    pub(super) fn handle_renewal(&mut self, renewed: &Renewed) -> Option<DrainStep> {
        self.is_alone = renewed.members == 1 && !renewed.is_filling;
        let was_last = self.last_worker.handle_renewal(renewed);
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

    /// Takes the next step towards the latest command, and returns it for the caller to report.
    /// Call it until it returns `None`.
    pub(super) fn apply(&mut self, now: Instant, machine: &mut Machine) -> Option<DrainStep> {
        match (self.wants_drain(), self.progress) {
            (true, DrainProgress::Serving) => {
                machine.handle_announced_drain(now);
                self.last_worker = LastWorkerCheck::Unannounced;
                self.progress = DrainProgress::Draining;
                Some(DrainStep::Started)
            }
            // The machine's `is_drained` only says that it was told to drain. The drain is complete
            // once no partition is in use, and none is revoked but not yet released (`giving`).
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
