//! Adjusts the workers' weights, so that each worker can reach its fair share without exceeding its
//! limit of partitions.

use alloc::vec::Vec;

use super::problem::Worker;

/// The mean of the adjusted weights. Weights are integers, so they are scaled up to this size to
/// express fractions of a share.
const MEAN_WEIGHT: u64 = 64;

/// Lowers the weight of each worker whose limit of partitions is below the number that its weight
/// would give it. The weight that is taken away is distributed among the other workers.
///
/// Without this adjustment, such a worker would always be below its fair share of the load. Since
/// it cannot take more partitions, the planner would give it the hottest ones instead.
///
/// Returns `None` if no worker needs an adjustment.
pub(super) fn adjust_weights(
    workers: &[Worker],
    limits: &[usize],
    partitions: usize,
) -> Option<Vec<Worker>> {
    let weight = |index: usize| u64::from(workers[index].weight.max(1));
    let limit =
        |index: usize| limits.get(index).map_or(partitions, |limit| partitions.min(*limit)) as u64;
    let mut order: Vec<_> = (0..workers.len()).collect();
    // Sort by limit per weight, tightest first. Cross-multiplying keeps the comparison exact.
    order.sort_by(|&a, &b| (limit(a) * weight(b)).cmp(&(limit(b) * weight(a))));
    let mut weights_left: u64 = order.iter().map(|&index| weight(index)).sum();
    let tightest = *order.first()?;
    if limit(tightest) * weights_left >= partitions as u64 * weight(tightest) {
        return None;
    }
    let total = MEAN_WEIGHT * workers.len() as u64;
    let mut left = total;
    let mut adjusted = workers.to_vec();
    // Give each worker its proportional part of the remaining weight, but cap it: a worker that may
    // own only a certain fraction of the partitions gets at most that fraction of the total weight.
    // The workers with the tightest limits come first, so the weight that they cannot take goes to
    // workers that have room for it.
    for index in order {
        let by_weight = left * weight(index) / weights_left;
        let share = by_weight.min(total * limit(index) / partitions as u64);
        left -= share;
        weights_left -= weight(index);
        adjusted[index].weight = u32::try_from(share).unwrap_or(u32::MAX);
    }
    Some(adjusted)
}
