//! Computes the next owners of a group's partitions from their loads, the workers' weights and the
//! current owners.
//!
//! 1. Partitions that need an owner go, heaviest first, to the worker that then has the least load
//!    per unit of weight.
//! 2. A worker outside a tolerance band around its fair share sheds or takes partitions, unless
//!    noise explains the difference.
//! 3. If no single move helps such a worker, it exchanges a heavy partition for lighter ones.
//! 4. Among a worker's equally heavy partitions, those that move have evenly spaced numbers, so
//!    that tasks with consecutive ids stay spread over the workers.
//!
//! Steps 2 and 3 only ever lower the sum of `load² / weight` over the workers, so under constant
//! load the moves come to an end. Their work per plan is bounded, and the next plan continues from
//! the result.
//!
//! A partition's *cost* is its load as the planner counts it. A worker is as *busy* as the cost of
//! its partitions per unit of weight, and the *level* is how busy all workers would be if they were
//! even.

mod assignment;
mod balance;
mod demand;
mod limits;
mod problem;
mod ties;
mod tolerance;
mod transfer;

use alloc::vec::Vec;

use assignment::WorkingAssignment;
use demand::Demand;
pub(super) use demand::lasting;
pub use problem::{Move, Outcome, Partition, Reason, Worker};

/// A partition is *too hot* if its load exceeds this multiple of the biggest worker's fair share.
/// It then overloads whichever worker owns it.
const TOO_HOT: f64 = 1.1;

/// Gives each partition an owner, and evens out the load with few moves. Accepts any input, and is
/// deterministic.
pub fn plan(workers: &[Worker], partitions: &[Partition]) -> Outcome {
    let (owners, moves) = plan_within(workers, &[], partitions);
    Outcome { owners, moves, too_hot: too_hot(workers, partitions) }
}

/// Returns the owners and the moves of a [`plan`] that gives no worker more partitions than its
/// entry in `limits`. A worker without an entry has no limit. The limits must leave room for all
/// partitions.
pub(super) fn plan_within(
    workers: &[Worker],
    limits: &[usize],
    partitions: &[Partition],
) -> (Vec<usize>, Vec<Move>) {
    if workers.is_empty() || partitions.is_empty() {
        return (Vec::new(), Vec::new());
    }
    let adjusted = limits::adjust_weights(workers, limits, partitions.len());
    let workers = adjusted.as_deref().unwrap_or(workers);
    let demand = Demand::new(workers, partitions);
    let mut assignment = WorkingAssignment::new(workers, limits, partitions, &demand);
    let tolerances = tolerance::of_workers(&assignment, &demand);
    balance::run(&mut assignment, demand.level, &tolerances);
    ties::spread_moves(&mut assignment);
    assignment.finish()
}

/// Returns each partition's fraction of the group's work, for rules that move partitions before the
/// planner runs. Idle partitions count a little, and all count the same if none has a load.
pub(super) fn fractions(partitions: &[Partition]) -> Vec<f64> {
    let mut costs = demand::rates(partitions);
    demand::add_base_cost(&mut costs);
    let total: f64 = costs.iter().sum();
    costs.into_iter().map(|cost| cost / total).collect()
}

/// Returns the partitions whose lasting load (what no burst explains) alone exceeds the biggest
/// worker's fair share by over 10 %, in ascending order. No move can even out their load, so
/// operators are told.
///
/// With fewer partitions than workers, some workers must stay empty. The fair share then counts
/// only as many of the biggest workers as there are partitions.
pub fn too_hot(workers: &[Worker], partitions: &[Partition]) -> Vec<usize> {
    let capacities = demand::descending(workers.iter().map(|worker| worker.capacity()));
    let Some(biggest) = capacities.first() else {
        return Vec::new();
    };
    let total: f64 = demand::rates(partitions).iter().sum();
    let limit = TOO_HOT * total * biggest / capacities.iter().take(partitions.len()).sum::<f64>();
    (0..partitions.len()).filter(|&index| demand::lasting(partitions[index].load) > limit).collect()
}
