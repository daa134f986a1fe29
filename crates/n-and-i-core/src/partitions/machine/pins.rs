//! Chooses the partitions that a rebalance revokes, and spares the pinned ones (rule 17 in
//! `rules/partitions.md`).
//!
//! A partition whose state cannot be saved would lose that state if it moved, so the consumer pins
//! it. The registry never takes a partition from a live worker. It only repeats in every answer how
//! many the worker should give up. With a plan of load balancing, the worker itself compares its
//! partitions with the plan at every renewal. Either way, it can postpone a revocation without
//! telling anyone, and the first renewal after the pin has ended makes up for it.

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
        // Pins do not hold when the worker goes out of service, shuts down or loses its lease. If
        // that has happened since the latest rebalance, fewer partitions are left.
        self.pins.postponed.min(self.holdings.active().len())
    }

    /// Revokes unpinned partitions until the `surplus` that the registry demands is met, counting
    /// earlier revocations, or until only pinned ones are left.
    pub(super) fn revoke_surplus(&mut self, now: Instant, surplus: u32) {
        let pinned = self.holdings.active().intersection(&self.pins.partitions);
        let shortfall = self.holdings.revoke(now, surplus, &pinned, self.terms.partitions);
        self.pins.postponed = shortfall.min(pinned.len());
    }

    /// Revokes the unpinned partitions outside `planned`.
    pub(super) fn revoke_unplanned(&mut self, now: Instant, planned: &PartitionSet) {
        let pinned = self.holdings.active().intersection(&self.pins.partitions);
        // Only this worker asks for the partitions of its plan. If pinned partitions used up its
        // `max_partitions`, the planned ones would have no owner for as long as the pins last. So
        // keep only as many pinned ones as fit beside the plan.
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
