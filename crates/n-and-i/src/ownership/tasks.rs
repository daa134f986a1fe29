//! The tasks that a lease covers, which follow from a pair or from a list of partitions.

use std::fmt;

use n_and_i_core::partitions::PartitionSet;
use n_and_i_core::{Pair, Share};

use super::legacy;
use super::reason::Reason;

/// A placeholder in [`Tasks::pair`] for a grant from a lease table, which has no pair.
const NO_PAIR: Pair = Pair::new(0, 1).expect("0 is less than 1");

/// The tasks that a lease covers: all of a pair's, or some partitions.
#[derive(Clone, Debug)]
pub(crate) struct Tasks {
    /// The worker's `(i, n)`. Meaningless in a partitioned group.
    pub(crate) pair: Pair,
    /// In ascending order; none if the group shares by pairs.
    pub(crate) partitions: Option<Vec<i32>>,
    /// How many partitions the group has, or 0 if it shares by pairs.
    pub(crate) partition_count: i32,
    /// Whether a lease table granted the tasks. If so, the worker's renewals keep revoked
    /// partitions from other workers while their jobs finish.
    pub(crate) from_lease_table: bool,
}

impl Tasks {
    /// Returns the tasks of a share, or why it has none. While the group's size changes, a share
    /// consists of two different pairs, and a worker with pairs owns nothing.
    pub(crate) fn from_share(share: Share, partitions: Option<i32>) -> Result<Self, Reason> {
        if let Some(count) = partitions {
            return legacy::tasks(share, count);
        }
        let pair = share.pair().ok_or(Reason::Rebalancing)?;
        Ok(Self { pair, partitions: None, partition_count: 0, from_lease_table: false })
    }

    /// Returns the tasks of a grant from a lease table.
    pub(crate) fn partitions(owned: &PartitionSet, partition_count: i32) -> Self {
        let owned = owned.iter().map(i32::from).collect();
        Self { pair: NO_PAIR, partitions: Some(owned), partition_count, from_lease_table: true }
    }

    /// Returns whether this task id is covered. The remainder keeps the id's sign, as in SQL, so
    /// that the result agrees with the user's `WHERE id % n = i`.
    pub(crate) fn contains(&self, id: i128) -> bool {
        if self.partitions.is_none() {
            return id % i128::from(self.pair.n()) == i128::from(self.pair.i());
        }
        self.partition_of(id).is_some()
    }

    /// Returns the partition of this task id, if it is covered.
    pub(crate) fn partition_of(&self, id: i128) -> Option<i32> {
        let partition = i32::try_from(id % i128::from(self.partition_count.max(1))).ok()?;
        self.contains_partition(partition).then_some(partition)
    }

    pub(crate) fn contains_partition(&self, partition: i32) -> bool {
        self.partitions.as_ref().is_some_and(|owned| owned.binary_search(&partition).is_ok())
    }

    /// Returns whether `others` covers all of these tasks, so that a change to `others` revokes
    /// none. A pair counts as covered only by the same pair.
    pub(crate) fn is_subset_of(&self, others: &Self) -> bool {
        match (&self.partitions, &others.partitions) {
            (Some(own), Some(others)) => {
                own.iter().all(|partition| others.binary_search(partition).is_ok())
            }
            _ => self.pair == others.pair,
        }
    }

    /// Returns whether both cover the same tasks: the same partitions or, with pairs, the same
    /// pair.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.partitions == other.partitions
            && (self.partitions.is_some() || self.pair == other.pair)
    }

    /// Returns the covered fraction of the group's tasks, from 0 to 1.
    #[cfg(feature = "metrics")]
    pub(crate) fn fraction(&self) -> f64 {
        let count = |partitions: &Vec<i32>| u32::try_from(partitions.len()).unwrap_or(u32::MAX);
        match &self.partitions {
            Some(partitions) => f64::from(count(partitions)) / f64::from(self.partition_count),
            None => 1.0 / f64::from(self.pair.n()),
        }
    }

    /// Returns the worker's index if the group shares by pairs.
    #[cfg(feature = "metrics")]
    pub(crate) fn index(&self) -> Option<u32> {
        if self.partitions.is_none() { Some(self.pair.i()) } else { None }
    }
}

/// `2 of 5`, or `partitions 0-4,7`.
impl fmt::Display for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(partitions) = &self.partitions else { return write!(f, "{}", self.pair) };
        let mut separator = "partitions ";
        for range in partitions.chunk_by(|previous, next| previous + 1 == *next) {
            write!(f, "{separator}{}", range[0])?;
            if let [_, .., last] = range {
                write!(f, "-{last}")?;
            }
            separator = ",";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::legacy::partitions_of;

    #[test]
    fn a_rebalancing_worker_owns_only_tasks_in_both_its_old_and_new_assignment() {
        let pair = |i, n| Pair::new(i, n).unwrap();
        let changing = Share::new(pair(0, 3), pair(0, 2));
        assert_eq!(
            partitions_of(changing, 12),
            partitions_of(Share::new(pair(0, 3), pair(0, 3)), 12)
        );
        assert_eq!(Tasks::from_share(changing, None).unwrap_err(), Reason::Rebalancing);
        let moved = Share::new(pair(1, 2), pair(0, 2));
        assert_eq!(Tasks::from_share(moved, Some(12)).unwrap_err(), Reason::Rebalancing);
        let surplus = Share::new(pair(12, 13), pair(12, 13));
        assert_eq!(Tasks::from_share(surplus, Some(12)).unwrap_err(), Reason::NoPartition);
    }

    /// The expected owners follow SQL, where `SELECT -6 % 3, -5 % 3` gives 0 and -2.
    #[test]
    fn negative_ids_belong_to_the_worker_that_selects_them_with_sql_modulo() {
        let owners = |id| {
            let pairs = (0..3).map(|i| Pair::new(i, 3).unwrap());
            let tasks = pairs.map(|pair| Tasks::from_share(Share::new(pair, pair), None).unwrap());
            tasks.map(|tasks| tasks.contains(id)).collect::<Vec<_>>()
        };
        assert_eq!([owners(-6), owners(6)], [[true, false, false], [true, false, false]]);
        assert_eq!([owners(-5), owners(5)], [[false; 3], [false, false, true]]);
    }
}
