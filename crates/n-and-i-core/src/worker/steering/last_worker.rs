//! Finds out whether draining this worker has left the group without a member to do the work.
//!
//! Unless a drain is forced, [`Steering`](super::Steering) refuses it for the last member. But two
//! workers that drain at the same moment each see the other as a member, so neither is refused.
//! Only the store's answer to the request that announces the drain tells whether anyone is left. If
//! nobody is, `Steering` undoes the unforced drain.
//!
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
    /// The store has an outdated PostgreSQL schema, which predates drains. It keeps a drained
    /// worker's share for a successor for half an interval, and counts that vacancy as a member. So
    /// the count falls to 0 only once the vacancies have expired. The check goes on reading
    /// renewals up to `until`, a whole interval after the announcement was answered.
    AwaitsVacancies { until: Instant },
}

impl LastWorkerCheck {
    /// Notes whether the request that is being sent announces the drain, which `Says::Leaves` does.
    /// After any other request, a running check waits for an announcement again.
    pub(super) fn handle_request(&mut self, intent: Says) {
        *self = match (*self, intent) {
            (Self::Unannounced, Says::Leaves) => Self::Announced,
            (Self::Idle, _) | (_, Says::Leaves) => *self,
            _ => Self::Unannounced,
        };
    }

    /// Advances the check with the store's answer. Returns whether that answer shows that the drain
    /// has left no member.
    pub(super) fn handle_renewal(
        &mut self,
        now: Instant,
        renewed: &Renewed,
        interval: Duration,
    ) -> bool {
        *self = match *self {
            Self::Idle | Self::Unannounced => return false,
            // The store is recovering from data loss, and its count is too low until all members
            // have reported back. So wait for a later renewal.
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
