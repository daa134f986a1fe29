//! Finds the partitions to move between two workers.
//!
//! The planner tries to minimise the sum of `cost² / weight` over the workers, which is smallest
//! when all workers are equally busy. Suppose that a *donor* of weight `d` gives a partition to a
//! *receiver* of weight `r`, and that the donor's cost per unit of weight exceeds the receiver's by
//! `gap`. Moving a cost `c` then lowers the sum by
//!
//! ```text
//! 2 · c · (gap - c · (1/d + 1/r) / 2)
//! ```
//!
//! The factor after `2 · c` is called the *relief*. Because each move interrupts work, a move is
//! made only if its relief exceeds a margin.
//!
//! The sum decreases most if `c` is the *ideal* cost, `gap / (1/d + 1/r)`, and less if `c` is
//! either higher or lower. So the search looks for a partition whose cost is near the ideal, or for
//! an *exchange* of one partition for lighter ones whose net cost is near it.

use alloc::vec::Vec;

use super::assignment::{Bin, WorkingAssignment};

/// How many of the donor's heaviest partitions an exchange considers.
const EXCHANGE_CANDIDATES: usize = 8;
/// An exchange aims for a net cost between `LEAST_OF_IDEAL` and `MOST_OF_IDEAL` times the ideal
/// cost, which is the cost that would make both workers equally busy. Getting closer to the ideal
/// would take more moves for little gain.
const LEAST_OF_IDEAL: f64 = 0.5;
const MOST_OF_IDEAL: f64 = 1.25;

/// A move of one partition from a donor to a receiver, possibly in exchange for lighter partitions.
pub(super) struct Transfer {
    /// The partition that moves to the receiver, `to`.
    pub(super) partition: usize,
    pub(super) to: usize,
    /// The receiver's partitions that move to the donor.
    pub(super) returned: Vec<usize>,
    /// The score by which transfers are compared: half the decrease in the sum of `cost² / weight`,
    /// per partition moved.
    pub(super) gain: f64,
}

/// Two workers between which partitions may move: a donor (`from`) and a less busy receiver (`to`).
///
/// The `work` parameter of some methods is a counter. Each such method adds the estimated number of
/// its search steps to the counter, and the caller subtracts the total from the plan's budget.
pub(super) struct WorkerPair<'a> {
    pub(super) assignment: &'a WorkingAssignment<'a>,
    pub(super) from: usize,
    pub(super) to: usize,
    /// The least relief that is worth a move.
    pub(super) margin: f64,
    /// Limits how busy a transfer may make the receiver. The receiver may become as busy as this
    /// value, or as busy as the donor was before the transfer, whichever is higher.
    pub(super) ceiling: f64,
}

impl WorkerPair<'_> {
    /// Returns the best move of a single partition, or `None` if no move is worthwhile. Of the
    /// partitions that may move to the receiver, it compares the two whose costs are nearest below
    /// and above the [ideal](Self::ideal).
    pub(super) fn single(&self, work: &mut usize) -> Option<Transfer> {
        if self.receiver().room() == 0 {
            return None;
        }
        let costs = self.assignment.costs;
        let movable = self.offered();
        // The relief shrinks as the cost grows. If the lightest partition is not worth moving, none
        // is.
        self.gain(costs[*movable.first()?])?;
        let ideal = self.ideal();
        let (lighter, heavier) =
            movable.split_at(movable.partition_point(|&index| costs[index] <= ideal));
        *work += 8;
        let nearest = [
            lighter.iter().rev().find(|&&index| self.allows(index, self.to, work)),
            heavier.iter().find(|&&index| self.allows(index, self.to, work)),
        ];
        best(nearest.into_iter().flatten().filter_map(|&partition| {
            Some(Transfer {
                partition,
                to: self.to,
                returned: Vec::new(),
                gain: self.gain(costs[partition])?,
            })
        }))
    }

    /// Returns the best exchange of one partition for lighter ones.
    pub(super) fn exchange(&self, work: &mut usize) -> Option<Transfer> {
        // In an exchange, the donor receives partitions too. That is not allowed if it is closed to
        // further partitions, for example because its work fails.
        if self.donor().is_closed {
            return None;
        }
        let candidates = self.offered().iter().rev().take(EXCHANGE_CANDIDATES);
        best(candidates.filter_map(|&partition| self.exchange_of(partition, work)))
    }

    /// Returns the exchange of `partition` for some of the receiver's partitions, if that is
    /// worthwhile.
    fn exchange_of(&self, partition: usize, work: &mut usize) -> Option<Transfer> {
        let costs = self.assignment.costs;
        let ideal = self.ideal();
        let mut net = costs[partition];
        let mut moves = 1.0;
        let mut returned = Vec::new();
        // If this partition alone would make the receiver about as busy as the donor is, an
        // exchange would only move the problem.
        if !self.allows(partition, self.to, work)
            || net * self.receiver().per_cost + self.margin >= self.donor().busy
        {
            return None;
        }
        *work += 4 + self.receiver().movable.len();
        // A receiver at its limit of partitions must return at least one partition.
        let is_overfull = |returned: &[usize]| returned.is_empty() && self.receiver().room() == 0;
        // Choose the partitions that the receiver gives back, heaviest first, so that as few as
        // possible move. The donor gives up one partition, so it can take one more than it
        // currently has room for.
        for &other in self.receiver().movable.iter().rev() {
            let improves_balance = net > MOST_OF_IDEAL * ideal && !self.assignment.is_idle(other);
            if (improves_balance || is_overfull(&returned))
                && returned.len() <= self.donor().room()
                && net - costs[other] >= LEAST_OF_IDEAL * ideal
                && self.allows(other, self.from, work)
            {
                net -= costs[other];
                moves += 1.0;
                returned.push(other);
            }
        }
        if is_overfull(&returned) {
            return None;
        }
        let gain = self.gain(net)? / moves;
        Some(Transfer { partition, to: self.to, returned, gain })
    }

    /// Returns the donor's partitions that may move to the receiver, lightest first.
    ///
    /// Idle partitions are included only if moving one would even out the two workers' numbers of
    /// partitions. It can take hundreds of idle partitions to match the cost of one busy partition.
    /// If they were moved to balance the load, they would pile up on the least busy worker, and
    /// move again whenever another worker joins.
    fn offered(&self) -> &[usize] {
        let movable = &self.donor().movable;
        if self.donor().outnumbers(self.receiver()) {
            return movable;
        }
        let idle = movable.partition_point(|&index| self.assignment.is_idle(index));
        &movable[idle..]
    }

    /// Returns the cost whose transfer would make both workers equally busy.
    fn ideal(&self) -> f64 {
        (self.donor().busy - self.receiver().busy)
            / (self.donor().per_cost + self.receiver().per_cost)
    }

    /// Returns the benefit of transferring `cost` to the receiver, which is `cost` times the relief
    /// that the module's documentation defines. Returns `None` if the relief does not exceed
    /// `margin`, or if the receiver would become too busy.
    fn gain(&self, cost: f64) -> Option<f64> {
        let donor = self.donor();
        let receiver = self.receiver();
        let relief = donor.busy - receiver.busy - 0.5 * cost * (donor.per_cost + receiver.per_cost);
        let fits = receiver.busy + cost * receiver.per_cost <= donor.busy.max(self.ceiling);
        if relief > self.margin && fits { Some(cost * relief) } else { None }
    }

    /// Returns whether the worker is not among those that the partition must avoid.
    fn allows(&self, partition: usize, worker: usize, work: &mut usize) -> bool {
        let avoid = &self.assignment.partitions[partition].avoid;
        *work += 1 + avoid.len() / 8;
        !avoid.contains(&worker)
    }

    fn donor(&self) -> &Bin {
        &self.assignment.bins[self.from]
    }

    fn receiver(&self) -> &Bin {
        &self.assignment.bins[self.to]
    }
}

/// Returns the transfer with the greatest gain, and the first one among equals.
pub(super) fn best(transfers: impl Iterator<Item = Transfer>) -> Option<Transfer> {
    transfers.reduce(|best, next| if next.gain > best.gain { next } else { best })
}
