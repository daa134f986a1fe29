//! Finds out whether draining this worker has left the group without a member to do the work.
//!
//! Unless a drain is forced, [`Steering`](super::Steering) refuses it for the last member. But two
//! workers that drain at the same moment each see the other as a member, so neither is refused.
//! Only the store's answer to the request that announces the drain tells whether anyone is left. If
//! nobody is, `Steering` undoes the unforced drain.
//!
//! The check waits for that answer, reads its member count, and then ends. If the other workers
//! later stop or are drained by force, this worker stays drained.

use crate::partitions::{Renewed, Says};

/// What the check waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum LastWorkerCheck {
    /// There is no drain, or its check has ended.
    #[default]
    Idle,
    /// The request in flight does not announce the drain, so its answer will still count this
    /// worker as a member. Either the request was sent before the drain began, or it reclaims
    /// partitions after data loss.
    Unannounced,
    /// The request in flight announces the drain.
    Announced,
}

impl LastWorkerCheck {
    /// Records whether the outgoing request announces the drain, which is the case for
    /// `Says::Leaves`. Any other request resets a running check, so that it waits for the next
    /// announcement.
    pub(super) fn handle_request(&mut self, intent: Says) {
        *self = match (*self, intent) {
            (Self::Unannounced, Says::Leaves) => Self::Announced,
            (Self::Idle, _) | (_, Says::Leaves) => *self,
            _ => Self::Unannounced,
        };
    }

    /// Advances the check with the store's answer. Returns whether that answer shows that the drain
    /// has left no member.
    pub(super) fn handle_renewal(&mut self, renewed: &Renewed) -> bool {
        // While the store is recovering from data loss, its count is too low until all members have
        // reported back. So wait for a later renewal.
        if !matches!(self, Self::Announced) || renewed.is_filling {
            return false;
        }
        *self = Self::Idle;
        renewed.members == 0
    }
}
