//! Finds out whether a new drain has left the group without a member, as a pure state machine.
//!
//! Two workers that drain at the same moment each see the other as a member, so neither is refused.
//! Only the store's answer to the request that announces the drain tells whether anyone is left.
//! The check waits for that answer, reads its member count, and then ends: if the others stop or
//! are drained by force later, that is no reason to undo this drain.

use core::time::Duration;

use crate::partitions::{Renewed, Says, ViewVersion};
use crate::time::Instant;

/// What the check waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum LastWorkerCheck {
    /// There is no drain, or its check has ended.
    #[default]
    Idle,
    /// The request in flight does not announce the drain, so its answer still counts this worker.
    /// The request is older than the drain, or reclaims partitions after data loss.
    Unannounced,
    /// The request in flight announces the drain.
    Announced,
    /// The PostgreSQL schema of release 601fc46 keeps a drained worker's place for a successor, and
    /// counts that *vacancy* as a member for half an interval. So the check goes on until all such
    /// places have expired.
    AwaitsVacancies { until: Instant },
}

impl LastWorkerCheck {
    /// Notes whether the request that is being sent announces the drain.
    pub(super) fn handle_request(&mut self, intent: Says) {
        *self = match (*self, intent) {
            (Self::Unannounced, Says::Leaves) => Self::Announced,
            (Self::Idle, _) | (_, Says::Leaves) => *self,
            _ => Self::Unannounced,
        };
    }

    /// Returns whether the drain has left no member.
    pub(super) fn handle_renewal(
        &mut self,
        now: Instant,
        renewed: &Renewed,
        interval: Duration,
    ) -> bool {
        *self = match *self {
            Self::Idle | Self::Unannounced => return false,
            // After data loss, the count is too low until all members have reported back.
            _ if renewed.is_filling => return false,
            Self::Announced if renewed.version == Some(ViewVersion::outdated_schema()) => {
                Self::AwaitsVacancies { until: now.saturating_add(interval) }
            }
            Self::AwaitsVacancies { until } if now < until => *self,
            _ => Self::Idle,
        };
        renewed.members == 0
    }
}
