//! The notice period between announcing a departure and revoking the partitions (rule 14 in
//! `rules/partitions.md`).
//!
//! The other members learn of their larger shares only when they next renew. If a departing worker
//! released its partitions at once, the partitions would have no owner until then. So the worker
//! first tells the registry that it is leaving, and keeps working until the next owners are polling
//! for its partitions.

use core::time::Duration;

use crate::partitions::messages::{Renewed, Says};
use crate::time::Instant;

/// Times a departure, so that the other members already poll for the partitions when they are
/// released.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Notice {
    ends_at: Instant,
    /// The group's size before the announcement, which `handle_renewal` uses to tell whether the
    /// group has shrunk. This is `None` once the registry has acknowledged the announcement.
    members_before: Option<u32>,
    /// Whether the worker shuts down afterwards, instead of staying out of service until it is
    /// resumed.
    pub(super) stops: bool,
}

/// How long the notice period lasts after the registry has acknowledged the announcement, depending
/// on who takes the partitions.
#[derive(Clone, Copy)]
pub(super) struct NoticePeriods {
    /// The period if the remaining members share the partitions.
    pub(super) for_members: Duration,
    /// The period if a standby takes all the partitions.
    pub(super) for_successor: Duration,
}

impl Notice {
    /// Starts the notice period.
    ///
    /// If the registry does not acknowledge the announcement, the period ends after `renewal`, the
    /// usual time between two requests. This keeps an outage from holding up the departure.
    pub(super) const fn new(now: Instant, members: u32, renewal: Duration) -> Self {
        Self { ends_at: now.saturating_add(renewal), members_before: Some(members), stops: false }
    }

    /// Returns when the worker must revoke its partitions.
    pub(super) const fn ends_at(&self) -> Instant {
        self.ends_at
    }

    /// Handles the answer to a request with this `intent`. The first answer that acknowledges the
    /// departure sets when the notice ends, and later ones change nothing.
    pub(super) fn handle_renewal(
        &mut self,
        now: Instant,
        intent: Says,
        renewed: &Renewed,
        periods: NoticePeriods,
    ) {
        let Some(before) = self.members_before.take() else { return };
        if intent != Says::Leaves {
            // This request did not announce the departure, so keep waiting for one that does.
            // Meanwhile, remember the more recent group size for the comparison below.
            self.members_before = Some(renewed.members);
            return;
        }
        // The registry either gives this worker's place to a standby, or shrinks the group at once.
        // So a group that has not shrunk has a successor.
        let has_successor = renewed.members >= before;
        // If no member is left, a worker that shuts down has nobody to wait for. But a worker that
        // is only being taken out of service still waits. The `Worker` may cancel that drain when
        // it learns that nobody else would do the work, and the wait lets it do so before any work
        // has been interrupted.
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
