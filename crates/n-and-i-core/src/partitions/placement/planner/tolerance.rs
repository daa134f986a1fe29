//! How far each worker may be from its fair share before partitions move.
//!
//! Measured loads are noisy, and each move interrupts work. With a fixed tolerance, the planner
//! would either chase noise or ignore a real imbalance. So the tolerance is derived from the
//! estimated variances of the loads.
//!
//! # Derivation
//!
//! For a worker of weight `w`, `busy` is the sum of its partitions' costs, divided by `w`. The fair
//! value, `level`, is about the sum of all costs, divided by the sum of all weights, `W`.
//!
//! Assume that the errors of the costs are independent, so that their variances add up. Let `v` be
//! the sum of the variances of the worker's partitions, and `V` the sum over all partitions.
//! Dividing a quantity by `w` divides its variance by `w²`, so the distance `busy - level` has the
//! variance
//!
//! ```text
//! v / w² + V / W²
//! ```
//!
//! This formula ignores that the worker's own costs also contribute to the level, which errs on the
//! side of a wider tolerance. A distance of [`LASTING`] standard errors is considered too large to
//! be a burst.
//!
//! However, `v` is itself estimated from only a few samples, and every worker is tested in every
//! plan. Sooner or later, some worker will have a large distance and a small `v` purely by chance.
//! So the threshold has a second term, based on an estimate that no single worker can distort. If
//! `m` is the median of `v / w` over all workers, a *typical* worker of weight `w` has the variance
//! `m / w`. The two terms are combined like independent errors:
//!
//! ```text
//! certain² = LASTING² · (v / w² + V / W²) + BEYOND_CHANCE² · m / w
//! ```
//!
//! If the partitions' loads differ by no more than noise, partitions move only when a worker's
//! distance exceeds `certain`. If the loads differ by more, or a new worker needs its share, the
//! imbalance is real. The tolerance is then [`STEADY`], widened a little for noise. The constant
//! factors are tuning choices, and do not follow from this model.

use alloc::vec;
use alloc::vec::Vec;

use super::assignment::WorkingAssignment;
use super::demand::{Demand, LASTING, descending};
use crate::partitions::placement::load::square_root;

/// The tolerance under steady load, as a fraction of the fair share.
pub(super) const STEADY: f64 = 0.08;
/// The widest that noise can make the tolerance when an imbalance is known to be real, as fractions
/// of the fair share: `MAX_ABOVE` above it, and `MAX_BELOW` below it. More is tolerated below,
/// because too little load does less harm than too much. `MAX_ABOVE` also caps the minimum
/// improvement that is required of a move.
const MAX_ABOVE: f64 = 0.1;
const MAX_BELOW: f64 = 0.2;
/// The number of standard errors by which a typical worker practically never deviates from its fair
/// share by chance.
const BEYOND_CHANCE: f64 = 5.0;
/// The least improvement that is worth a move under steady load, as a fraction of the fair share.
const MIN_MARGIN: f64 = 0.01;

/// One worker's thresholds for its distance from the fair level, in cost per unit of weight.
pub(super) struct Tolerance {
    /// The excess at which the worker sheds partitions.
    pub(super) above: f64,
    /// The deficit at which the worker takes partitions.
    pub(super) below: f64,
    /// The distance beyond which noise can be ruled out as the cause. It is at least [`STEADY`]
    /// times the level. Exchanging a heavy partition for lighter ones takes several moves, so that
    /// is done only beyond this distance.
    pub(super) certain: f64,
    /// Once a correction has begun, it continues until the worker is within this distance. Unless
    /// the noise is high, this is well below `above` and `below`, because a worker that was left at
    /// one of those thresholds would soon cross it again.
    pub(super) settled: f64,
    /// The least improvement that is worth a move.
    pub(super) margin: f64,
}

pub(super) fn of_workers(assignment: &WorkingAssignment<'_>, demand: &Demand) -> Vec<Tolerance> {
    // In the notation of the module's documentation, `variances` holds each worker's `v / w`,
    // `median` is `m`, `capacity` is `W`, `total` is `V`, and `per_cost` is `1 / w`.
    let mut variances = vec![0.0; assignment.bins.len()];
    for (variance, &owner) in demand.variances.iter().zip(&assignment.owners) {
        variances[owner] += variance * assignment.bins[owner].per_cost;
    }
    let median = descending(variances.iter().copied())[variances.len() / 2];
    let capacity: f64 = assignment.bins.iter().map(|bin| 1.0 / bin.per_cost).sum();
    let total: f64 = demand.variances.iter().sum();
    let level = demand.level;
    let tolerances = assignment.bins.iter().zip(variances).map(|(bin, own)| {
        let typical = square_root(median * bin.per_cost);
        let distance_variance = own * bin.per_cost + total / (capacity * capacity);
        let chance = LASTING * LASTING * distance_variance
            + BEYOND_CHANCE * BEYOND_CHANCE * typical * typical;
        let certain = square_root(chance).max(STEADY * level);
        // `noise` widens the thresholds by two standard errors of a typical worker, expressed as a
        // fraction of the level. It is zero while the group has a new worker, because wider
        // thresholds would leave that worker short of its full share.
        let noise = if demand.has_new_worker { 0.0 } else { 2.0 * typical / level };
        let margin = level * (MIN_MARGIN + noise).min(MAX_ABOVE);
        if demand.is_reliable || demand.has_new_worker {
            let above = level * (STEADY + noise).min(MAX_ABOVE);
            let below = level * (STEADY + noise).min(MAX_BELOW);
            Tolerance { above, below, certain, settled: margin.max(STEADY / 2.0 * level), margin }
        } else {
            // The loads differ by no more than noise, so correct a worker only if its distance
            // exceeds `certain`. When a load has only just risen that far, its moving average still
            // underestimates it. So let the correction go all the way to the level
            // (`settled: 0.0`).
            Tolerance { above: certain, below: certain, certain, settled: 0.0, margin }
        }
    });
    tolerances.collect()
}
