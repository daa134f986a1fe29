//! The local search that brings workers back to their fair share.
//!
//! An optimal assignment is expensive to find, and would move most partitions. So the search starts
//! from the current one, and corrects only the workers that are outside their *tolerance*, a band
//! around their fair share of the load. It moves single partitions for as long as that helps, and
//! only then tries to exchange a heavy partition for lighter ones, which costs several moves. Its
//! time is bounded by a budget of steps, not by a clock, so that the result does not depend on the
//! machine's speed.

use super::assignment::WorkingAssignment;
use super::problem::Reason;
use super::tolerance::{STEADY, Tolerance};
use super::transfer::{self, Transfer, WorkerPair};

/// The search steps allowed per plan, and in addition per partition. A step takes a few
/// nanoseconds.
const BASE_BUDGET: usize = 200_000;
const BUDGET_PER_PARTITION: usize = 150;
/// The steps that each move takes from the budget, for the work of keeping the assignment sorted.
const STEPS_PER_MOVE: usize = 40;
/// How many possible transfers, each with a different other worker, are compared before the best
/// one is made.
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
    /// Each worker's thresholds for its distance from the level.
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
        // An exchange interrupts several partitions, so it also needs a distance from the level
        // that noise cannot explain (`certain`).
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
                // Once a correction has begun, go on until the worker is well inside its band. At
                // the edge, it would soon cross it again.
                Search::Single => limit = tolerance.settled,
                // After an exchange, single moves may help again, and they are cheaper.
                Search::Exchange => break,
            }
        }
        has_moved
    }

    /// Returns the best transfer between `worker` and one other worker, among the first [`OFFERS`]
    /// that are found. An overloaded worker tries the idlest workers first, and an underloaded one
    /// the busiest.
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
            // The workers are sorted, so once the gap is too small to be worth a move, it is for
            // all further ones too.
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
