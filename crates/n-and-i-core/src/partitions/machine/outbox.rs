//! Turns changes of state into outputs.
//!
//! Changes of ownership and of the deadline are not queued. Instead, each poll compares the current
//! state with what the caller was last told. So a caller that polls late gets the current state,
//! and never an outdated lease.

use alloc::collections::VecDeque;
use core::mem;

use super::output::{Diagnostic, Lease, Output, Reason};
use crate::partitions::set::PartitionSet;
use crate::time::Instant;

/// Queues diagnostics, and remembers the ownership and the deadline that the caller last polled.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct MachineOutbox {
    reports: VecDeque<Diagnostic>,
    /// The partitions that the caller was last told it owns, or why it owns none.
    ownership: Result<PartitionSet, Reason>,
    /// The deadline for `handle_timeout` that the caller was last told.
    deadline: Option<Instant>,
}

impl MachineOutbox {
    pub(super) const fn new() -> Self {
        Self { reports: VecDeque::new(), ownership: Err(Reason::Starting), deadline: None }
    }

    pub(super) fn report(&mut self, diagnostic: Diagnostic) {
        self.reports.push_back(diagnostic);
    }

    pub(super) fn poll_report(&mut self) -> Option<Output> {
        self.reports.pop_front().map(Output::Report)
    }

    /// Returns an output if the worker's ownership has changed.
    ///
    /// If the worker still owns nothing and only the reason has changed, there is an output only if
    /// the old reason was `Expired` or `Drained`, or the new one is `NoPartition` or `Drained`.
    pub(super) fn poll_ownership(
        &mut self,
        lease: Option<Lease>,
        reason: Reason,
    ) -> Option<Output> {
        let has_changed = match (&lease, &self.ownership) {
            (Some(lease), Ok(announced)) => lease.partitions != *announced,
            (None, &Err(announced)) => {
                // `Starting` and `Rebalancing` are short-lived, so reporting each change between
                // them would be noise. But the caller must learn when the worker is going to stay
                // idle, and when it has recovered from an expired lease or is back in service.
                let was_lasting = matches!(announced, Reason::Expired | Reason::Drained);
                let is_lasting = matches!(reason, Reason::NoPartition | Reason::Drained);
                announced != reason && (was_lasting || is_lasting)
            }
            _ => true,
        };
        if !has_changed {
            return None;
        }
        if let Some(lease) = lease {
            self.ownership = Ok(lease.partitions.clone());
            Some(Output::Own(lease))
        } else {
            self.ownership = Err(reason);
            Some(Output::Expire(reason))
        }
    }

    /// Returns an output if there is a new deadline.
    pub(super) fn poll_deadline(&mut self, deadline: Option<Instant>) -> Option<Output> {
        let announced = mem::replace(&mut self.deadline, deadline);
        if deadline == announced { None } else { deadline.map(Output::ScheduleAt) }
    }
}
