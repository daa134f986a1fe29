//! Chooses which partitions move, so that each worker's partitions stay evenly spaced (rule 8 in
//! `rules/partitions.md`).
//!
//! Task `id` is in partition `id % count`. Suppose that the tasks are rows of a database table,
//! which so far has only a few consecutive ids. If workers owned contiguous ranges of partitions,
//! one worker would get all the tasks, and the others none. So the registry grants every k-th of
//! the candidate partitions, and a worker gives partitions up in the same way.

use alloc::vec::Vec;

use super::set::PartitionSet;

/// The greatest partition count at which partitions are spread evenly.
///
/// Groups with more partitions get contiguous ranges, because Redis blocks while its script parses
/// a set, and a scattered set has many ranges to parse.
pub(crate) const MAX_SPREAD_PARTITIONS: u32 = 4_096;

/// Picks up to `count` evenly spaced partitions from `candidates`, for a worker to take or to give
/// up.
///
/// `owned` is the set that the worker owns. It is only used as an offset, so that different workers
/// pick differently.
pub(super) fn pick(candidates: &PartitionSet, count: u32, owned: &PartitionSet) -> PartitionSet {
    if count == 0 {
        return PartitionSet::new();
    }
    let candidates: Vec<u16> = candidates.iter().collect();
    let offset = owned.iter().next().map_or(0, usize::from);
    positions(candidates.len(), count as usize, offset).map(|at| candidates[at]).collect()
}

/// Returns up to `count` evenly spaced positions below `len`, in ascending order. `len` and `count`
/// are at most [`MAX_SPREAD_PARTITIONS`].
///
/// `offset` rotates the pattern. Callers pass the worker's lowest partition, which differs from
/// worker to worker. Otherwise all workers would give up neighbouring partitions, and a newcomer
/// would get those in clusters.
pub(crate) fn positions(
    len: usize,
    count: usize,
    offset: usize,
) -> impl DoubleEndedIterator<Item = usize> {
    let count = count.min(len);
    // This computes `step * len / count + offset`. The offset is reduced to less than one gap
    // (`len / count`), so that the last position stays below `len`. The division comes last, so
    // that the gaps differ by at most one.
    (0..count).map(move |step| (step * len + offset * count % len) / count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_distinct_and_evenly_spaced_around_the_circle() {
        for len in 0..40 {
            for (count, offset) in
                (0..45).flat_map(|count| [0, 1, 7, 4_095].map(|offset| (count, offset)))
            {
                let picked: Vec<_> = positions(len, count, offset).collect();
                assert_eq!(picked.len(), count.min(len));
                assert!(picked.iter().all(|&at| at < len));
                let following = picked.iter().copied().skip(1);
                let following = following.chain(picked.first().map(|first| first + len));
                for (at, next) in picked.iter().zip(following) {
                    let gaps = len / picked.len()..=len.div_ceil(picked.len());
                    assert!(gaps.contains(&(next - at)), "{picked:?} of {len}");
                }
            }
        }
    }
}
