//! Computes the next owners of a group's partitions from their loads, the workers' weights and the
//! current owners.
//!
//! 1. Partitions that need an owner are placed, heaviest first. Each goes to the worker that would
//!    have the least load per unit of weight after taking it.
//! 2. If a worker's load is outside a tolerance band around its fair share, the worker gives up or
//!    takes partitions, unless the difference could be noise.
//! 3. If moving a single partition does not help such a worker, a heavy partition is exchanged for
//!    lighter ones.
//! 4. If a worker gives up some of several equally heavy partitions, they are chosen to have evenly
//!    spaced numbers, so that tasks with consecutive ids stay spread over the workers.
//!
//! Every move in step 2, and every exchange as a whole in step 3, lowers the sum of
//! `load² / weight` over the workers, so under constant load the moves eventually stop. These steps
//! do only a limited amount of computation per plan, and the next plan continues where they left
//! off.
//!
//! The planner uses these terms:
//!
//! - A partition's *cost* is its load, after the planner's adjustments for noise and idle
//!   partitions.
//! - To compare how *busy* workers are, the planner divides the total cost of each worker's
//!   partitions by that worker's weight.
//! - The *level* is how busy every worker would be if the load were perfectly balanced.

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

/// A partition is *too hot* if its load exceeds this multiple of the fair share of the worker with
/// the highest weight. It then overloads whichever worker owns it.
const TOO_HOT: f64 = 1.1;

/// Gives each partition an owner, and evens out the load with few moves. Any input is valid, and
/// the same input always gives the same result.
pub fn plan(workers: &[Worker], partitions: &[Partition]) -> Outcome {
    let (owners, moves) = plan_within(workers, &[], partitions);
    Outcome { owners, moves, too_hot: too_hot(workers, partitions) }
}

/// Like [`plan`], but gives no worker more partitions than its entry in `limits`, and returns only
/// the owners and the moves.
///
/// A worker without an entry has no limit. Together, the limits must leave room for all partitions.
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

/// Returns each partition's fraction of the group's work. This is for the rules that move
/// partitions before the planner runs.
///
/// Even an idle partition gets a small fraction. If no partition has any load, all fractions are
/// equal.
pub(super) fn fractions(partitions: &[Partition]) -> Vec<f64> {
    let mut costs = demand::rates(partitions);
    demand::add_base_cost(&mut costs);
    let total: f64 = costs.iter().sum();
    costs.into_iter().map(|cost| cost / total).collect()
}

/// Returns the partitions that are too heavy for any worker, in ascending order.
///
/// A worker's *fair share* is the part of the total load that it should carry, in proportion to its
/// weight. A partition is too heavy if its load alone, not counting bursts, exceeds the largest
/// fair share by more than 10 %. No move can balance such a load, so these partitions are reported
/// to operators.
///
/// If there are fewer partitions than workers, some workers must stay empty. With `k` partitions,
/// the fair shares are then computed among only the `k` workers with the highest weights.
pub fn too_hot(workers: &[Worker], partitions: &[Partition]) -> Vec<usize> {
    let capacities = demand::descending(workers.iter().map(|worker| worker.capacity()));
    let Some(biggest) = capacities.first() else {
        return Vec::new();
    };
    let total: f64 = demand::rates(partitions).iter().sum();
    let limit = TOO_HOT * total * biggest / capacities.iter().take(partitions.len()).sum::<f64>();
    (0..partitions.len()).filter(|&index| demand::lasting(partitions[index].load) > limit).collect()
}
