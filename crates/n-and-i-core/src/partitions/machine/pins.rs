//! Chooses the partitions that a rebalance revokes, and spares the pinned ones (rule 17 in
//! `rules/partitions.md`).
//!
//! The consumer pins a partition while it cannot save the partition's state, because a move would
//! lose that state.
//!
//! The registry does not need to know about pins, because it never takes a partition from a live
//! worker. It only says in every answer how many partitions the worker should give up. With load
//! balancing, the worker itself compares its partitions with the plan at every renewal. In both
//! cases, the worker can postpone a revocation without telling anyone. The first renewal after the
//! pin has ended then revokes the partition.

use super::Machine;
use crate::partitions::set::PartitionSet;
use crate::time::Instant;

/// The partitions that the consumer has pinned.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Pins {
    partitions: PartitionSet,
    /// How many more partitions the latest rebalance would have revoked without the pins.
    postponed: u32,
}

impl Machine {
    /// Replaces the set of partitions that no rebalance revokes.
    pub(crate) fn set_pinned(&mut self, partitions: PartitionSet) {
        self.pins.partitions = partitions;
    }

    /// Returns how many partitions the worker keeps beyond its share, because they are pinned. The
    /// `Worker` reports each change of this number.
    pub(crate) fn postponed_moves(&self) -> u32 {
        // Pins have no effect when the worker is drained, shuts down or loses its lease. If that
        // has happened since the latest rebalance, the worker may have fewer partitions left than
        // `postponed`.
        self.pins.postponed.min(self.holdings.active().len())
    }

    /// Revokes unpinned partitions until the worker is giving up `surplus` partitions, as the
    /// registry asks, or until only pinned ones are left. Partitions that were revoked earlier
    /// count towards `surplus`.
    pub(super) fn revoke_surplus(&mut self, now: Instant, surplus: u32) {
        let pinned = self.holdings.active().intersection(&self.pins.partitions);
        let shortfall = self.holdings.revoke(now, surplus, &pinned, self.terms.partitions);
        self.pins.postponed = shortfall.min(pinned.len());
    }

    /// Revokes the unpinned partitions outside `planned`.
    pub(super) fn revoke_unplanned(&mut self, now: Instant, planned: &PartitionSet) {
        let pinned = self.holdings.active().intersection(&self.pins.partitions);
        // No other worker asks for the partitions that are planned for this one. If pinned
        // partitions used up this worker's `max_partitions`, the planned ones would have no owner
        // for as long as the pins last. So keep only as many pinned partitions as fit in addition
        // to the planned ones.
        let limit = self.max_partitions.map_or(u32::MAX, u32::from);
        let spared = pinned.difference(planned).lowest(limit.saturating_sub(planned.len()));
        self.pins.postponed = spared.len();
        self.holdings.revoke_except(now, &planned.union(&spared));
    }
}

#[cfg(test)]
mod tests {
    use core::num::NonZeroU32;
    use core::time::Duration;

    use super::*;
    use crate::partitions::{Granted, Terms};
    use crate::worker_id::WorkerId;

    #[test]
    fn pinned_partitions_are_revoked_only_if_the_plan_would_exceed_max_partitions() {
        let now = Instant::ORIGIN;
        let terms = Terms { interval_millis: 5_000, partitions: 8 };
        let planned = PartitionSet::from_iter([0, 1, 7]);
        // The worker has 0 to 3, all pinned. The plan swaps two of them for 7.
        for (limit, kept, postponed) in [(5, 4, 2), (4, 3, 1)] {
            let mut machine =
                Machine::new(WorkerId::from_u128(1), terms, now, Duration::ZERO, Duration::MAX)
                    .with_max_partitions(NonZeroU32::new(limit).unwrap());
            let granted = Granted { partitions: PartitionSet::all(4), token: 1 };
            machine.holdings.accept(now, &granted, true);
            machine.set_pinned(PartitionSet::all(4));

            machine.handle_plan(now, Some(planned.clone()));
            machine.handle_finished(now);
            assert_eq!(*machine.active(), PartitionSet::all(kept));
            assert_eq!(machine.postponed_moves(), postponed);
            assert_eq!(machine.wanted(), Some(PartitionSet::from_iter([7])));
        }
    }
}
