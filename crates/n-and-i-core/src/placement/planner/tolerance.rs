//! How far each worker may be from its fair share before partitions move.

use alloc::vec;
use alloc::vec::Vec;

use super::assignment::Assignment;
use super::demand::{Demand, LASTING, descending};
use crate::placement::load::square_root;

/// The tolerance under steady load, as a fraction of the fair share.
pub(super) const STEADY: f64 = 0.08;
/// Fluctuating load widens the tolerance up to these fractions. Too little load does less harm than too much.
const MAX_ABOVE: f64 = 0.1;
const MAX_BELOW: f64 = 0.2;
/// The standard errors of a typical worker that chance practically never exceeds.
const BEYOND_CHANCE: f64 = 5.0;
const MIN_MARGIN: f64 = 0.01;

/// Distances in cost per unit of weight.
pub(super) struct Tolerance {
    /// The excess at which the worker sheds partitions.
    pub(super) above: f64,
    /// The deficit at which the worker takes partitions.
    pub(super) below: f64,
    /// The distance that noise cannot explain. Only that justifies an exchange, which takes several moves.
    pub(super) certain: f64,
    /// The distance at which a correction ends. A worker left at the edge of its band would soon cross it again.
    pub(super) settled: f64,
    /// The least improvement that is worth a move.
    pub(super) margin: f64,
}

pub(super) fn of_workers(assignment: &Assignment<'_>, demand: &Demand) -> Vec<Tolerance> {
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
        let noise = if demand.has_new_worker { 0.0 } else { 2.0 * typical / level };
        let margin = level * (MIN_MARGIN + noise).min(MAX_ABOVE);
        if demand.is_reliable || demand.has_new_worker {
            let above = level * (STEADY + noise).min(MAX_ABOVE);
            let below = level * (STEADY + noise).min(MAX_BELOW);
            Tolerance { above, below, certain, settled: margin.max(STEADY / 2.0 * level), margin }
        } else {
            // Correct in full: the average still lags behind a load that has only just emerged from the noise.
            Tolerance { above: certain, below: certain, certain, settled: 0.0, margin }
        }
    });
    tolerances.collect()
}
