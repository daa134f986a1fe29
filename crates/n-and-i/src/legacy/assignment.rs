//! The fixed mapping from a worker's index to its partitions.
//!
//! The legacy protocol stores no assignment. Each worker computes it from its index and the group's
//! size, so all must get the same result. With `partition % n`, nearly every partition would move
//! when `n` changes. This mapping instead adds one worker at a time, and moves only the partitions
//! that the new worker needs.
//!
//! A worker's share consists of its latest two pairs. They differ while the group's size changes,
//! and the worker then owns only the partitions that are assigned to both pairs.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use n_and_i_core::{Pair, Share};

/// Returns the partitions that the legacy protocol assigns to both pairs of a share, in ascending
/// order.
///
/// **Deprecated:** use [`Lease::partitions`](crate::Lease::partitions) instead. This mapping
/// applies only to registries that have no lease table and [keep each worker's
/// index](crate::Registry::keeps_places).
///
/// The mapping must never change, because workers of different versions share a group.
/// [Layouts][layouts] specifies it.
///
#[doc = concat!("[layouts]: ", env!("CARGO_PKG_REPOSITORY"), "/blob/HEAD/docs/internals/layouts.md")]
pub fn partitions_of(share: Share, count: i32) -> Vec<i32> {
    let [pair, previous] = share.pairs();
    let mut owned = partitions_of_pair(pair, count);
    if pair != previous {
        let before = partitions_of_pair(previous, count);
        owned.retain(|partition| before.binary_search(partition).is_ok());
    }
    owned
}

/// Returns the partitions of worker `i` in a group of `n`, in ascending order.
fn partitions_of_pair(pair: Pair, count: i32) -> Vec<i32> {
    table(pair.n(), count).owned.get(to_usize(pair.i())).cloned().unwrap_or_default()
}

/// The assignment for one group size.
struct FixedAssignment {
    workers: u32,
    count: i32,
    /// The partitions of each worker's index, in ascending order.
    owned: Vec<Vec<i32>>,
}

/// Returns the assignment of `count` partitions to a group of `workers`. The latest few assignments
/// are cached, because when a group's size changes, all of its workers in this process need the
/// same assignments.
fn table(workers: u32, count: i32) -> Arc<FixedAssignment> {
    const KEPT: usize = 4;
    static LATEST: Mutex<VecDeque<Arc<FixedAssignment>>> = Mutex::new(VecDeque::new());
    let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
    let is_right = |table: &&Arc<FixedAssignment>| (table.workers, table.count) == (workers, count);
    if let Some(table) = latest.iter().find(is_right) {
        return Arc::clone(table);
    }
    let table = Arc::new(FixedAssignment { workers, count, owned: assign(workers, count) });
    latest.truncate(KEPT - 1);
    latest.push_front(Arc::clone(&table));
    table
}

/// Computes the assignment.
///
/// Worker 0 starts with all partitions, and the other workers are added one at a time. Each new
/// worker takes partitions until it has `count / group_size`. It always takes from the worker that
/// has the most partitions, or on a tie from the one with the lowest index. That donor gives up the
/// partition that it received last.
fn assign(workers: u32, count: i32) -> Vec<Vec<i32>> {
    let mut owned: Vec<Vec<i32>> = vec![(0..count).collect()];
    // Each worker's partition count and index. `Reverse` makes the lowest index win a tie.
    let mut most_loaded = BinaryHeap::from([(owned[0].len(), Reverse(0))]);
    // Workers beyond the partition count get nothing.
    for group_size in 2..=workers.min(count.unsigned_abs()) {
        let fair_count = to_usize(count.unsigned_abs() / group_size);
        let mut taken = Vec::with_capacity(fair_count);
        for _ in 0..fair_count {
            let Some(mut donor) = most_loaded.peek_mut() else { break };
            let (partition_count, Reverse(index)) = &mut *donor;
            *partition_count -= 1;
            taken.extend(owned[*index].pop());
        }
        most_loaded.push((fair_count, Reverse(owned.len())));
        owned.push(taken);
    }
    for owned in &mut owned {
        owned.sort_unstable();
    }
    owned
}

fn to_usize(index: u32) -> usize {
    usize::try_from(index).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn table(workers: u32, count: i32) -> Vec<Vec<i32>> {
        let pairs = (0..workers).map(|i| Pair::new(i, workers).unwrap());
        pairs.map(|pair| partitions_of(Share::new(pair, pair), count)).collect()
    }

    #[test]
    fn shares_are_even_and_a_join_moves_partitions_only_to_the_newcomer() {
        for count in [1, 7, 64, 256, 1_000] {
            let mut before = table(1, count);
            for workers in 2..=40 {
                let now = table(workers, count);
                let sizes: BTreeSet<_> = now.iter().map(Vec::len).collect();
                assert!(sizes.last().unwrap() - sizes.first().unwrap() <= 1, "{workers}, {count}");
                let all: BTreeSet<_> = now.iter().flatten().collect();
                assert_eq!(all.len(), usize::try_from(count).unwrap(), "each has one owner");
                for (before, now) in before.iter().zip(&now) {
                    assert!(now.iter().all(|one| before.contains(one)), "{workers}, {count}");
                }
                before = now;
            }
        }
    }
}
