//! The methods with which the rules for failing work and slow workers inspect a draft and move its
//! partitions. Those rules run before the numeric planner.

use alloc::vec;
use alloc::vec::Vec;

use super::Draft;
use crate::partitions::PartitionSet;
use crate::partitions::placement::diagnostic::Cause;

impl Draft {
    /// Returns the worker to which the draft currently assigns the partition. That worker may not
    /// actually own it yet.
    pub(crate) fn owner(&self, partition: u16) -> Option<usize> {
        self.partitions.get(usize::from(partition))?.owner
    }

    /// Returns the partition's fraction of the group's work.
    pub(crate) fn cost(&self, partition: u16) -> f64 {
        self.costs.get(usize::from(partition)).copied().unwrap_or(0.0)
    }

    pub(crate) fn heaviest_first(&self, partitions: &PartitionSet) -> Vec<u16> {
        let mut sorted: Vec<_> = partitions.iter().collect();
        sorted.sort_by(|a, b| self.cost(*b).total_cmp(&self.cost(*a)));
        sorted
    }

    /// Returns whether any worker has yet to be given its share of the load, for example because it
    /// has just joined or changed its weight.
    pub(crate) fn has_new_worker(&self) -> bool {
        self.workers.iter().any(|worker| worker.is_new)
    }

    /// Returns how many partitions each worker has.
    pub(crate) fn counts(&self) -> Vec<usize> {
        let mut counts = vec![0; self.workers.len()];
        for owner in self.partitions.iter().filter_map(|partition| partition.owner) {
            counts[owner] += 1;
        }
        counts
    }

    /// Returns how many partitions a worker would have if they were divided by weight, regardless
    /// of their load. Rounds up.
    pub(crate) fn fair_count(&self, worker: usize) -> usize {
        self.fair_counts()[worker]
    }

    /// Returns each worker's [fair count](Self::fair_count).
    pub(super) fn fair_counts(&self) -> Vec<usize> {
        let weights = || self.workers.iter().map(|worker| u64::from(worker.weight.max(1)));
        let total = weights().sum();
        let counts =
            weights().map(|weight| (self.partitions.len() as u64 * weight).div_ceil(total));
        counts.map(|count| usize::try_from(count).unwrap_or(usize::MAX)).collect()
    }

    /// Returns the fraction of the group's work that a worker should have by its weight.
    pub(crate) fn fair_share(&self, worker: usize) -> f64 {
        self.workers[worker].capacity()
            / self.workers.iter().map(|worker| worker.capacity()).sum::<f64>()
    }

    /// Returns how far a worker is below its fair share, as a fraction of the group's work. The
    /// result is negative if the worker has more than its fair share.
    pub(crate) fn shortfall(&self, worker: usize) -> f64 {
        self.fair_share(worker) - self.carried()[worker]
    }

    /// Sorts workers so that those best suited for further work come first. Workers that are closed
    /// to further partitions come last. Apart from that, the order is by work per unit of weight,
    /// least first.
    pub(crate) fn sort_by_preference(&self, workers: &mut [usize]) {
        let carried = self.carried();
        workers.sort_by_key(|&index| {
            let worker = self.workers[index];
            // Floats that are not negative sort like their bits.
            (worker.is_closed, (carried[index] / worker.capacity()).to_bits())
        });
    }

    /// Chooses a new owner among `targets` for each partition, but does not move anything.
    ///
    /// It picks the target that would have the least work per unit of weight after taking the
    /// partition, and picks a closed target only if no open one has room. A partition for which no
    /// target has [room](Self::bounded_rooms) is left out of the result.
    pub(crate) fn distribute(&self, partitions: &[u16], targets: &[usize]) -> Vec<(u16, usize)> {
        let mut carried = self.carried();
        let mut rooms = self.bounded_rooms();
        let moves = partitions.iter().filter_map(|&partition| {
            let cost = self.cost(partition);
            let target =
                targets.iter().copied().filter(|&index| rooms[index] > 0).min_by_key(|&index| {
                    let worker = self.workers[index];
                    (worker.is_closed, ((carried[index] + cost) / worker.capacity()).to_bits())
                })?;
            carried[target] += cost;
            rooms[target] -= 1;
            Some((partition, target))
        });
        moves.collect()
    }

    /// Moves a partition, and keeps the planner from moving it again.
    pub(crate) fn relocate(&mut self, partition: u16, to: usize, cause: Cause) {
        if let Some(entry) = self.partitions.get_mut(usize::from(partition)) {
            entry.owner = Some(to);
            entry.is_pinned = true;
            self.relocated.insert(partition, cause);
        }
    }

    /// Keeps the planner from moving a partition, if it has an owner.
    pub(crate) fn pin(&mut self, partition: u16) {
        if let Some(entry) = self.partitions.get_mut(usize::from(partition)) {
            entry.is_pinned |= entry.owner.is_some();
        }
    }

    /// Keeps the planner from moving any partition that has an owner. It still places the others.
    pub(crate) fn pin_all(&mut self) {
        for partition in &mut self.partitions {
            partition.is_pinned |= partition.owner.is_some();
        }
    }

    /// Returns each worker's fraction of the group's work.
    fn carried(&self) -> Vec<f64> {
        let mut carried = vec![0.0; self.workers.len()];
        for (partition, cost) in self.partitions.iter().zip(&self.costs) {
            if let Some(owner) = partition.owner {
                carried[owner] += cost;
            }
        }
        carried
    }
}
