//! The local search that brings workers back to their fair share.
//!
//! An optimal assignment would be expensive to find, and would move most partitions. So the search
//! starts from the current assignment, and corrects only the workers whose load is outside their
//! *tolerance*, a band around their fair share. It moves single partitions for as long as that
//! helps. Only then does it try to exchange a heavy partition for lighter ones, which takes several
//! moves.
//!
//! The search is limited by a budget of steps instead of a timeout, so that the result does not
//! depend on the speed of the machine.

use super::assignment::WorkingAssignment;
use super::problem::Reason;
use super::tolerance::{STEADY, Tolerance};
use super::transfer::{self, Transfer, WorkerPair};

/// The number of search steps allowed for one plan is `BASE_BUDGET`, plus `BUDGET_PER_PARTITION`
/// for each partition. A step takes a few nanoseconds.
const BASE_BUDGET: usize = 200_000;
const BUDGET_PER_PARTITION: usize = 150;
/// The steps that each move takes from the budget, for the work of keeping the assignment sorted.
const STEPS_PER_MOVE: usize = 40;
/// How many candidate transfers the search compares before it makes the best one. Each candidate is
/// with a different partner worker.
const OFFERS: usize = 4;

#[derive(Clone, Copy)]
enum Search {
    /// Move one partition.
    Single,
    /// Exchange one partition for lighter ones.
    Exchange,
}

/// The state of one search. Workers are named by their index.
struct Balancer<'a, 'b> {
    assignment: &'a mut WorkingAssignment<'b>,
    level: f64,
    /// For each worker, how far its load may be from `level` before it is corrected.
    tolerances: &'a [Tolerance],
    /// The steps that are left.
    budget: usize,
}

/// Moves partitions until no move helps a worker outside its tolerance, or the budget is spent.
pub(super) fn run(assignment: &mut WorkingAssignment<'_>, level: f64, tolerances: &[Tolerance]) {
    let budget =
        BUDGET_PER_PARTITION.saturating_mul(assignment.owners.len()).saturating_add(BASE_BUDGET);
    let mut balancer = Balancer { assignment, level, tolerances, budget };
    while balancer.sweep(Search::Single) || balancer.sweep(Search::Exchange) {}
}

impl Balancer<'_, '_> {
    /// Corrects each worker, busiest first. Returns whether anything moved.
    fn sweep(&mut self, search: Search) -> bool {
        let mut has_moved = false;
        self.budget = self.budget.saturating_sub(self.tolerances.len());
        for worker in self.assignment.ranking.clone().into_iter().rev() {
            has_moved |= self.correct(worker, search);
        }
        has_moved
    }

    /// Moves partitions from or to a worker that is outside its tolerance. Returns whether any
    /// moved.
    fn correct(&mut self, worker: usize, search: Search) -> bool {
        let tolerance = &self.tolerances[worker];
        let (reason, sign, band) = if self.assignment.bins[worker].busy > self.level {
            (Reason::Overloaded, 1.0, tolerance.above)
        } else {
            (Reason::Underloaded, -1.0, tolerance.below)
        };
        // An exchange interrupts several partitions. So make one only if the worker is also further
        // from the level than noise could explain (`certain`).
        let mut limit = match search {
            Search::Single => band,
            Search::Exchange => band.max(tolerance.certain),
        };
        let mut has_moved = false;
        while sign * (self.assignment.bins[worker].busy - self.level) > limit {
            let Some(transfer) = self.find(worker, reason, search) else { break };
            self.apply(transfer, reason);
            has_moved = true;
            match search {
                // Once a correction has begun, continue until the worker is well inside its
                // tolerance band. If it stopped at the edge of the band, the worker would soon be
                // outside it again.
                Search::Single => limit = tolerance.settled,
                // After an exchange, single moves may help again, and they are cheaper.
                Search::Exchange => break,
            }
        }
        has_moved
    }

    /// Returns the best transfer between `worker` and one other worker, comparing only the first
    /// [`OFFERS`] candidates that it finds. If `worker` is overloaded, the idlest workers are tried
    /// first. If it is underloaded, the busiest are.
    fn find(&mut self, worker: usize, reason: Reason, search: Search) -> Option<Transfer> {
        let assignment = &*self.assignment;
        let ranking = &assignment.ranking;
        let bins = &assignment.bins;
        let margin = self.tolerances[worker].margin;
        // A receiver may become busier than the donor was, as long as it stays within the tolerance
        // for steady load.
        let ceiling = self.level * (1.0 + STEADY);
        let offers = ranking.iter().zip(ranking.iter().rev()).map_while(|(&idle, &busy)| {
            let (from, to) =
                if reason == Reason::Overloaded { (worker, idle) } else { (busy, worker) };
            // Stop as soon as the gap between the two workers is too small to be worth a move. The
            // workers are sorted, so the gap is too small for all remaining ones as well.
            if self.budget == 0 || bins[from].busy - bins[to].busy <= margin {
                return None;
            }
            let pair = WorkerPair { assignment, from, to, margin, ceiling };
            let mut work = 1;
            let offer = match search {
                // A closed worker takes no further partitions.
                _ if bins[to].is_closed => None,
                Search::Single => pair.single(&mut work),
                Search::Exchange => pair.exchange(&mut work),
            };
            self.budget = self.budget.saturating_sub(work);
            Some(offer)
        });
        transfer::best(offers.flatten().take(OFFERS))
    }

    /// Moves the transfer's partition to the receiver, and any returned ones to the donor.
    fn apply(&mut self, transfer: Transfer, reason: Reason) {
        self.budget = self.budget.saturating_sub(STEPS_PER_MOVE * (1 + transfer.returned.len()));
        let from = self.assignment.owners[transfer.partition];
        self.assignment.shift(transfer.partition, transfer.to, reason);
        for partition in transfer.returned {
            self.assignment.shift(partition, from, reason);
        }
    }
}
