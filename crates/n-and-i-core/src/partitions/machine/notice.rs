//! The notice period between announcing a departure and revoking the partitions (rule 14).

use core::time::Duration;

use crate::partitions::messages::{Renewed, Says};
use crate::time::Instant;

/// Times a departure, so that the other members already poll for the partitions when they are released.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Notice {
    ends_at: Instant,
    /// The group's size before the announcement, until the registry has acknowledged it.
    members_before: Option<u32>,
    /// Whether the worker shuts down afterwards, rather than staying drained.
    pub(super) stops: bool,
}

/// How long a notice lasts after the registry has acknowledged it, by who takes the partitions.
#[derive(Clone, Copy)]
pub(super) struct NoticePeriods {
    pub(super) for_members: Duration,
    pub(super) for_successor: Duration,
}

impl Notice {
    /// An announcement that gets no answer within a renewal period ends the notice.
    pub(super) const fn new(now: Instant, members: u32, renewal: Duration) -> Self {
        Self { ends_at: now.saturating_add(renewal), members_before: Some(members), stops: false }
    }

    pub(super) const fn ends_at(&self) -> Instant {
        self.ends_at
    }

    /// Handles the answer to a request with this `intent`.
    pub(super) fn handle_renewal(
        &mut self,
        now: Instant,
        intent: Says,
        renewed: &Renewed,
        periods: NoticePeriods,
    ) {
        let Some(before) = self.members_before.take() else { return };
        if intent != Says::Leaves {
            self.members_before = Some(renewed.members);
            return;
        }
        // If the group has not shrunk, a standby has taken the place.
        let has_successor = renewed.members >= before;
        // The last worker's drain may still be cancelled.
        let is_last = renewed.members == 0 && self.stops;
        let period = if is_last {
            Duration::ZERO
        } else if has_successor {
            periods.for_successor
        } else {
            periods.for_members
        };
        self.ends_at = now.saturating_add(period);
    }
}
