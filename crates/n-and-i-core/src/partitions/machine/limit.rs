//! The most partitions that a worker holds at once (rule 15 in `rules/partitions.md`).
//!
//! The registry does not know the limit, and grants each member an even share. So the worker
//! enforces the limit itself. It releases the excess of a grant at once. A full worker asks for
//! nothing that it would have to release again.

use core::num::NonZeroU32;

use super::{Machine, MachinePhase};
use crate::partitions::set::PartitionSet;
use crate::time::Instant;

impl Machine {
    /// Limits how many partitions the worker holds at once, including revoked ones that are still
    /// in use. Without load balancing, the rest of its even share stays unowned, because no other
    /// worker's share grows to make up for it.
    #[must_use]
    pub fn with_max_partitions(self, max: NonZeroU32) -> Self {
        Self { max_partitions: Some(max), ..self }
    }

    /// Returns the worker's [limit](Self::with_max_partitions).
    pub const fn max_partitions(&self) -> Option<NonZeroU32> {
        self.max_partitions
    }

    /// Returns how many more partitions the worker can take.
    pub(super) fn room(&self) -> u32 {
        self.max_partitions.map_or(u32::MAX, |max| max.get().saturating_sub(self.holdings.count()))
    }

    /// Estimates how many partitions the members have no room for if they share by count. It
    /// assumes that all of them have this worker's limit. Returns 0 for a worker that is departing
    /// or has no limit.
    pub(crate) fn beyond_limits(&self) -> u32 {
        let is_in_group = self.phase.takes_partitions() && self.members > 0;
        match self.max_partitions {
            Some(max) if is_in_group => {
                let capacity = max.get().saturating_mul(self.members);
                self.terms.partitions.saturating_sub(capacity)
            }
            _ => 0,
        }
    }

    /// Makes a standby, which waits to replace a member, join at once. Call this when the members
    /// have no room for some partitions, since the standby is then needed in addition to them.
    pub(crate) fn end_standby(&mut self, now: Instant) {
        if matches!(self.phase, MachinePhase::Standby { .. }) {
            self.phase = MachinePhase::Member;
            self.announce_change(now);
        }
    }

    /// Returns the partitions to [ask for](crate::partitions::Request::planned), or `None` to ask
    /// for a share by count. With a plan, these are the planned partitions that the worker lacks,
    /// as far as it has room for them.
    ///
    /// The registry knows nothing of limits. So a full worker whose share by count may exceed its
    /// limit asks for an empty set, or the registry would keep granting what the worker has just
    /// declined.
    pub(super) fn wanted(&self) -> Option<PartitionSet> {
        match self.plan.wanted() {
            Some(planned) => Some(self.holdings.missing(planned).lowest(self.room())),
            None if self.refuses_share() => Some(PartitionSet::new()),
            None => None,
        }
    }

    /// Returns whether the worker is at its limit while the group has too few members to hold all
    /// partitions. Its share by count may then exceed the limit, so it must ask for no more.
    pub(crate) fn refuses_share(&self) -> bool {
        self.beyond_limits() > 0 && self.room() == 0
    }
}
