//! The limit on how many partitions a worker holds at once (rule 15 in `rules/partitions.md`).
//!
//! The registry does not know the limit, and grants each member an even share. So the worker
//! enforces the limit itself. If a grant exceeds the limit, the worker releases the excess at once.
//! A worker that has reached its limit avoids asking for partitions that it would only have to
//! release again.

use core::num::NonZeroU32;

use super::{Machine, MachinePhase};
use crate::partitions::set::PartitionSet;
use crate::time::Instant;

impl Machine {
    /// Limits how many partitions the worker holds at once, including revoked partitions that are
    /// still in use.
    ///
    /// Without load balancing, if the worker's even share exceeds the limit, the excess partitions
    /// have no owner. The other workers do not take larger shares to make up for it.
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

    /// Estimates how many partitions the members cannot hold within their limits. Without load
    /// balancing, these partitions have no owner.
    ///
    /// This assumes that all members have the same limit as this worker. Returns 0 if this worker
    /// is departing or has no limit.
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

    /// Makes a standby join at once, instead of waiting to replace a member.
    ///
    /// Call this when the members' limits leave some partitions without an owner, because the group
    /// then needs an additional member.
    pub(crate) fn end_standby(&mut self, now: Instant) {
        if matches!(self.phase, MachinePhase::Standby { .. }) {
            self.phase = MachinePhase::Member;
            self.announce_change(now);
        }
    }

    /// Returns the partitions to [ask for](crate::partitions::Request::planned), or `None` to ask
    /// for an even share.
    ///
    /// With a plan, these are the planned partitions that the worker lacks, up to the number that
    /// it has room for.
    ///
    /// Without a plan, the worker asks for an empty set if it is at its limit and an even share may
    /// exceed that limit. The registry does not know about limits, and would otherwise keep
    /// granting the partitions that the worker has just declined.
    pub(super) fn wanted(&self) -> Option<PartitionSet> {
        match self.plan.wanted() {
            Some(planned) => Some(self.holdings.missing(planned).lowest(self.room())),
            None if self.refuses_share() => Some(PartitionSet::new()),
            None => None,
        }
    }

    /// Returns whether the worker is at its limit while the group has too few members to hold all
    /// partitions. An even share may then exceed the limit, so the worker must not ask for one.
    pub(crate) fn refuses_share(&self) -> bool {
        self.beyond_limits() > 0 && self.room() == 0
    }
}
