//! Turns limits on the number of partitions into fair shares that the workers can reach.

use alloc::vec::Vec;

use super::problem::Worker;

/// The mean of the adjusted weights. Weights are integers, so they are scaled up to this size to
/// express fractions of a share.
const MEAN_WEIGHT: u64 = 64;

/// Lowers the weight of each worker whose limit is below its share by weight, and passes the rest
/// on to the others.
///
/// Otherwise such a worker would always be below its share of the load. It cannot take more
/// partitions, so the planner would give it the hottest ones instead. Returns `None` if no worker's
/// limit is below its share.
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
    // Each worker gets its part of the weight that is left, but no greater a fraction of the total
    // than its limit is of the partitions. Because the tightest come first, what they cannot take
    // goes to workers that have room for it.
    for index in order {
        let by_weight = left * weight(index) / weights_left;
        let share = by_weight.min(total * limit(index) / partitions as u64);
        left -= share;
        weights_left -= weight(index);
        adjusted[index].weight = u32::try_from(share).unwrap_or(u32::MAX);
    }
    Some(adjusted)
}
