//! How far each worker may be from its fair share before partitions move.
//!
//! Measured loads are noisy, and each move interrupts work. With a fixed tolerance, the planner
//! would either chase noise or ignore a real imbalance. So the tolerance follows from the variances
//! that the loads carry.
//!
//! # Derivation
//!
//! A worker of weight `w` is as busy as the sum of its partitions' costs, divided by `w`. The level
//! is about the sum of all costs, divided by the sum of all weights, `W`. Take the errors of the
//! costs to be independent, so that their variances add up: to `v` for the worker's partitions, and
//! to `V` for all. Dividing a quantity by `w` divides its variance by `w²`. So the distance
//! `busy - level` has the variance
//!
//! ```text
//! v / w² + V / W²
//! ```
//!
//! This leaves out that the worker's costs are part of the level too, which errs towards a wider
//! tolerance. A distance of [`LASTING`] standard errors is more than a burst.
//!
//! But `v` is itself estimated from a few samples, and every worker is tested in every plan. Sooner
//! or later some worker has a large distance and a small `v` by chance. So a second term uses an
//! estimate that no single worker can distort. With `m` the median of `v / w` over the workers, a
//! *typical* worker of weight `w` has the variance `m / w`. The two terms are combined like
//! independent errors:
//!
//! ```text
//! certain² = LASTING² · (v / w² + V / W²) + BEYOND_CHANCE² · m / w
//! ```
//!
//! If the loads of the partitions differ by no more than noise, only a distance beyond `certain`
//! moves anything. If they do differ, or a new worker needs its share, the imbalance is real. The
//! tolerance is then [`STEADY`], widened a little for noise. The factors are tuning choices, and do
//! not follow from this model.

use alloc::vec;
use alloc::vec::Vec;

use super::assignment::WorkingAssignment;
use super::demand::{Demand, LASTING, descending};
use crate::placement::load::square_root;

/// The tolerance under steady load, as a fraction of the fair share.
pub(super) const STEADY: f64 = 0.08;
/// If the imbalance is real, noise widens the tolerance only up to these fractions above and below
/// the fair share. The lower side is wider, because too little load does less harm than too much.
/// `MAX_ABOVE` also caps the improvement that a move must bring.
const MAX_ABOVE: f64 = 0.1;
const MAX_BELOW: f64 = 0.2;
/// A distance of this many standard errors of a typical worker practically never occurs by chance.
const BEYOND_CHANCE: f64 = 5.0;
/// The least improvement that is worth a move under steady load, as a fraction of the fair share.
const MIN_MARGIN: f64 = 0.01;

/// One worker's thresholds for its distance from the fair level, in cost per unit of weight.
pub(super) struct Tolerance {
    /// The excess at which the worker sheds partitions.
    pub(super) above: f64,
    /// The deficit at which the worker takes partitions.
    pub(super) below: f64,
    /// The distance that noise cannot explain, and at least the fraction [`STEADY`] of the level.
    /// Only that justifies exchanging a heavy partition for lighter ones, which takes several
    /// moves.
    pub(super) certain: f64,
    /// The distance at which a correction ends. Unless the noise is high, it is well below `above`
    /// and `below`, because a worker left at one of those thresholds would soon cross it again.
    pub(super) settled: f64,
    /// The least improvement that is worth a move.
    pub(super) margin: f64,
}

pub(super) fn of_workers(assignment: &WorkingAssignment<'_>, demand: &Demand) -> Vec<Tolerance> {
    // In the terms of the derivation, `variances` holds each worker's `v / w`. `median` is `m`,
    // `capacity` is `W`, `total` is `V`, and `per_cost` is `1 / w`.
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
        // `noise` widens the thresholds by two typical standard errors, as a fraction of the level.
        // It is zero while a worker is new, or that worker would stop short of its full share.
        let noise = if demand.has_new_worker { 0.0 } else { 2.0 * typical / level };
        let margin = level * (MIN_MARGIN + noise).min(MAX_ABOVE);
        if demand.is_reliable || demand.has_new_worker {
            let above = level * (STEADY + noise).min(MAX_ABOVE);
            let below = level * (STEADY + noise).min(MAX_BELOW);
            Tolerance { above, below, certain, settled: margin.max(STEADY / 2.0 * level), margin }
        } else {
            // The loads differ by no more than noise, so act only beyond `certain`. A load that has
            // only just risen that far is still underestimated by its moving average. So a
            // correction then goes all the way to the level.
            Tolerance { above: certain, below: certain, certain, settled: 0.0, margin }
        }
    });
    tolerances.collect()
}
