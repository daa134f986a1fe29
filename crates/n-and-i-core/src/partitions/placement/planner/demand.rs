//! Turns the measured loads into the *costs* that the planner balances, and computes the *level*,
//! which is the fair cost per unit of weight.
//!
//! Balancing the measured loads directly would go wrong in three ways:
//!
//! - Idle partitions would weigh nothing, and could pile up on one worker. So every partition gets
//!   a small base cost.
//! - A burst would look like a hot partition. So unless the loads differ by more than noise, the
//!   planner trusts only the *lasting* part of each load, which is the part that exceeds the noise.
//! - A single partition that is heavier than a worker's fair share would make all other workers
//!   look idle. So such a partition is left out when the level is computed.

use alloc::vec::Vec;

use super::problem::{Partition, Worker};
use crate::partitions::placement::load::Load;

/// The fraction of the mean load that is added to every partition's cost, so that idle partitions
/// are spread over the workers too.
const BASE_COST: f64 = 0.02;
/// A partition below this fraction of the mean load counts as idle, and balancing does not move it.
const IDLE: f64 = 0.1;
/// How many standard errors a load must be above zero to count as lasting, rather than as a burst.
/// A load that jumps from zero to a steady level passes this test after three load reports.
pub(super) const LASTING: f64 = 2.5;

/// The loads as the planner counts them.
pub(super) struct Demand {
    /// The cost of each partition, which is positive and finite.
    pub(super) costs: Vec<f64>,
    /// The variance of each cost.
    pub(super) variances: Vec<f64>,
    /// The fair cost per unit of weight.
    pub(super) level: f64,
    /// The cost up to which a partition counts as idle, or zero if the group has no load at all.
    /// Idle partitions stay where they are, because moving them would not relieve any worker. The
    /// exception is when the group has a new worker: they may then move to even out the numbers of
    /// partitions.
    pub(super) negligible: f64,
    /// Whether the costs differ by more than noise, so that any imbalance is worth correcting.
    pub(super) is_reliable: bool,
    /// Whether a worker has joined or changed its weight. It must get its share even if the loads
    /// are noisy.
    pub(super) has_new_worker: bool,
}

impl Demand {
    pub(super) fn new(workers: &[Worker], partitions: &[Partition]) -> Self {
        let mut costs = rates(partitions);
        let is_reliable = is_skewed(partitions, workers.len());
        let has_new_worker = workers.iter().any(|worker| worker.is_new);
        let has_orphan = partitions
            .iter()
            .any(|partition| partition.owner.is_none_or(|owner| owner >= workers.len()));
        // If a worker is new or a partition has no owner, partitions have to be placed now, even if
        // their loads are unreliable. The loads may differ only because of recent bursts, and a
        // placement based on those would be uneven as soon as the bursts end. So spread the bursts
        // over all partitions first.
        if !is_reliable && (has_new_worker || has_orphan) {
            spread_bursts(&mut costs, partitions);
        }
        let mut variances: Vec<f64> =
            partitions.iter().map(|partition| partition.load.variance()).collect();
        if !is_reliable {
            anticipate_hot_spots(&mut costs, &mut variances, partitions);
        }
        let average = mean(costs.iter().copied());
        let base = add_base_cost(&mut costs);
        let level = fair_level(workers, partitions, &costs);
        // Cap each cost at the level. Otherwise one very heavy partition would raise the mean so
        // far that all others count as idle.
        let idle = base + IDLE * mean(costs.iter().map(|cost| (cost - base).min(level)));
        let negligible = if average > 0.0 { idle } else { 0.0 };
        Self { costs, variances, level, negligible, is_reliable, has_new_worker }
    }
}

/// Returns each partition's rate, or the mean rate where it is unknown.
pub(super) fn rates(partitions: &[Partition]) -> Vec<f64> {
    let average = mean(known_loads(partitions).map(Load::rate));
    let rate = |load: Load| if load.is_known() { load.rate() } else { average };
    partitions.iter().map(|partition| rate(partition.load)).collect()
}

/// Adds a base cost to each rate, so that even an idle partition has a cost, and returns that base
/// cost. If all rates are zero, the base cost is one, so that all partitions cost the same.
pub(super) fn add_base_cost(rates: &mut [f64]) -> f64 {
    let average = mean(rates.iter().copied());
    let base = if average > 0.0 { BASE_COST * average } else { 1.0 };
    for rate in rates {
        *rate += base;
    }
    base
}

/// Returns the part of a load that is too large to be explained by bursts: its rate minus
/// [`LASTING`] standard errors, but at least zero.
pub(in crate::partitions::placement) fn lasting(load: Load) -> f64 {
    (load.rate() - LASTING * load.error()).max(0.0)
}

pub(super) fn descending(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(|a, b| b.total_cmp(a));
    values
}

/// Returns the loads of the partitions that have been measured.
fn known_loads(partitions: &[Partition]) -> impl Iterator<Item = Load> {
    partitions.iter().map(|partition| partition.load).filter(|load| load.is_known())
}

/// Returns the mean, or zero without any values.
fn mean(values: impl Iterator<Item = f64>) -> f64 {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
    sum / f64::max(count, 1.0)
}

/// Returns whether the partitions' loads really differ, rather than just by noise. That is the case
/// if the standard deviation across partitions is more than [`LASTING`] times the typical standard
/// error of a load.
///
/// The test leaves out the heaviest partitions, up to half as many as there are `workers`, rounded
/// up. Otherwise a few bursts or a few busy partitions could decide the result for all the others.
fn is_skewed(partitions: &[Partition], workers: usize) -> bool {
    let mut loads: Vec<Load> = known_loads(partitions).collect();
    // The bits of a load sort by its rate.
    loads.sort_unstable_by_key(|load| load.to_bits());
    loads.truncate(loads.len().saturating_sub(workers.div_ceil(2)));
    let average = mean(loads.iter().map(|load| load.rate()));
    let between = mean(loads.iter().map(|load| (load.rate() - average) * (load.rate() - average)));
    between > LASTING * LASTING * mean(loads.iter().map(|load| load.variance()))
}

/// Takes the part of each rate that may be due to a burst, and spreads it evenly over the
/// partitions, because the next burst could hit any of them.
fn spread_bursts(rates: &mut [f64], partitions: &[Partition]) {
    // Treat the rate that three quarters of the partitions reach (`common`) as lasting, however
    // uncertain each measurement is. Without this floor, partitions with equal rates would get
    // different costs, just because some of them have been measured for longer.
    let known = descending(known_loads(partitions).map(Load::rate));
    let common = known.get(known.len() * 3 / 4).copied().unwrap_or(0.0);
    let lasting = |load: Load| lasting(load).max(common.min(load.rate()));
    let bursts = mean(known_loads(partitions).map(|load| load.rate() - lasting(load)));
    for (rate, partition) in rates.iter_mut().zip(partitions) {
        if partition.load.is_known() {
            *rate = lasting(partition.load) + bursts;
        }
    }
}

/// Corrects the estimates for partitions that may be new hot spots, namely those whose lasting load
/// is above the mean.
///
/// Two corrections are made for such a partition:
///
/// - Its rate is raised by one standard error, because the moving average lags behind a load that
///   has just risen.
/// - Its standard error is halved, which divides the variance by four. The measured error is caused
///   more by the rise itself than by noise.
fn anticipate_hot_spots(rates: &mut [f64], variances: &mut [f64], partitions: &[Partition]) {
    let average = mean(known_loads(partitions).map(Load::rate));
    for ((rate, variance), Partition { load, .. }) in
        rates.iter_mut().zip(variances).zip(partitions)
    {
        if lasting(*load) > average {
            *rate = load.rate() + load.error();
            *variance /= 4.0;
        }
    }
}

/// Returns the cost per unit of weight that each open worker would have if the load were perfectly
/// balanced. Closed workers take no further work, so they and the partitions that stay on them are
/// left out.
fn fair_level(workers: &[Worker], partitions: &[Partition], costs: &[f64]) -> f64 {
    let stays_on_closed = |partition: &Partition| {
        partition.owner.is_some_and(|owner| {
            workers.get(owner).is_some_and(|worker| worker.is_closed)
                && !partition.must_leave(owner)
        })
    };
    let shared = partitions.iter().zip(costs).filter(|(partition, _)| !stays_on_closed(partition));
    let shared = descending(shared.map(|(_, &cost)| cost));
    let open = descending(
        workers.iter().filter(|worker| !worker.is_closed).map(|worker| worker.capacity()),
    );
    let mut cost: f64 = shared.iter().sum();
    let mut capacity: f64 = open.iter().sum();
    // A partition cannot be split. So if the heaviest partition alone exceeds the biggest worker's
    // fair share, set that partition and that worker aside, and divide the remaining cost among the
    // remaining workers. Repeat this until the heaviest remaining partition fits.
    let all_but_one = shared.len().min(open.len()).saturating_sub(1);
    for (heavy, big) in shared.iter().zip(&open).take(all_but_one) {
        if heavy / big <= cost / capacity {
            break;
        }
        cost -= heavy;
        capacity -= big;
    }
    // If no worker is open, or the open ones have nothing to share, use the mean over all workers.
    if cost > 0.0 && capacity > 0.0 {
        cost / capacity
    } else {
        costs.iter().sum::<f64>() / workers.iter().map(|worker| worker.capacity()).sum::<f64>()
    }
}
