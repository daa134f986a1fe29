//! The assignment of partitions to workers that the planner is building.
//!
//! It starts from the current owners, and places the partitions that need an owner. The planner
//! then searches for moves that even out the load. That search repeatedly needs the idlest or
//! busiest worker, and a worker's partition whose cost is nearest to some value. To make those
//! lookups fast, the workers are kept sorted by how busy they are, and each worker's partitions by
//! cost.

use alloc::vec;
use alloc::vec::Vec;

use super::demand::Demand;
use super::problem::{Move, Partition, Reason, Worker};

/// Which worker gets which partition. Workers and partitions are named by their index.
pub(super) struct WorkingAssignment<'a> {
    pub(super) partitions: &'a [Partition],
    pub(super) costs: &'a [f64],
    /// Partitions up to this cost are idle.
    negligible: f64,
    /// One bin for each worker.
    pub(super) bins: Vec<Bin>,
    /// The workers, idlest first.
    pub(super) ranking: Vec<usize>,
    /// Each partition's next owner.
    pub(super) owners: Vec<usize>,
    /// Why each partition first moved within this plan, or `None` if it has not moved.
    pub(super) reasons: Vec<Option<Reason>>,
}

/// The partitions and the load that are assigned to one worker.
pub(super) struct Bin {
    /// The cost of its partitions per unit of weight.
    pub(super) busy: f64,
    /// The reciprocal of its weight: how much `busy` grows per unit of cost.
    pub(super) per_cost: f64,
    pub(super) is_closed: bool,
    /// How many partitions the worker has. `limit` is how many it may have.
    count: usize,
    limit: usize,
    /// The worker's partitions that balancing may move, lightest first. Pinned partitions are never
    /// included. Idle partitions are included only if the group has a new worker.
    pub(super) movable: Vec<usize>,
}

impl Bin {
    /// Returns how many more partitions it can take.
    pub(super) const fn room(&self) -> usize {
        self.limit.saturating_sub(self.count)
    }

    /// Returns whether this worker has too many partitions compared with `receiver`: moving one to
    /// `receiver` would bring the ratio of their counts closer to the ratio of their weights.
    #[expect(clippy::cast_precision_loss, reason = "numbers of partitions are small")]
    pub(super) fn outnumbers(&self, receiver: &Self) -> bool {
        // Compare the counts as if half a partition had moved. This ensures that if a move
        // qualifies, moving the partition back does not.
        (self.count as f64 - 0.5) * self.per_cost
            > (receiver.count as f64 + 0.5) * receiver.per_cost
    }
}

impl<'a> WorkingAssignment<'a> {
    /// Creates the initial assignment. Each partition stays with its current owner, unless it has
    /// no owner or must avoid that worker, in which case a worker is chosen for it.
    ///
    /// `limits` contains the maximum number of partitions for each worker. `workers` must not be
    /// empty.
    pub(super) fn new(
        workers: &[Worker],
        limits: &[usize],
        partitions: &'a [Partition],
        demand: &'a Demand,
    ) -> Self {
        let costs = &demand.costs;
        let empty = |(index, worker): (usize, &Worker)| Bin {
            busy: 0.0,
            per_cost: 1.0 / worker.capacity(),
            is_closed: worker.is_closed,
            count: 0,
            limit: limits.get(index).copied().unwrap_or(usize::MAX),
            movable: Vec::new(),
        };
        let mut assignment = Self {
            partitions,
            costs,
            negligible: demand.negligible,
            bins: workers.iter().enumerate().map(empty).collect(),
            ranking: (0..workers.len()).collect(),
            owners: vec![0; partitions.len()],
            reasons: vec![None; partitions.len()],
        };
        let mut by_cost: Vec<usize> = (0..partitions.len()).collect();
        // Costs are positive, and positive floats sort like their bits.
        by_cost.sort_by_key(|&index| costs[index].to_bits());
        for &index in &by_cost {
            match assignment.current_owner(index) {
                None => assignment.reasons[index] = Some(Reason::Unowned),
                Some(owner) if partitions[index].must_leave(owner) => {
                    assignment.reasons[index] = Some(Reason::Avoided);
                }
                Some(owner) => assignment.assign(index, owner),
            }
        }
        let mut scratch = Vec::new();
        // Place the heaviest partitions first, so that the light ones can fill the gaps.
        for &index in by_cost.iter().rev() {
            if assignment.reasons[index].is_some() {
                assignment.assign(index, assignment.best_home(index, &mut scratch));
            }
        }
        let may_move = |index: usize| demand.has_new_worker || costs[index] > demand.negligible;
        by_cost.retain(|&index| !partitions[index].is_pinned && may_move(index));
        for index in by_cost {
            assignment.bins[assignment.owners[index]].movable.push(index);
        }
        assignment
            .ranking
            .sort_by(|&a, &b| assignment.bins[a].busy.total_cmp(&assignment.bins[b].busy));
        assignment
    }

    /// Moves a partition from its owner's `movable` list to the worker `to`, and keeps the lists
    /// and the ranking sorted.
    pub(super) fn shift(&mut self, partition: usize, to: usize, reason: Reason) {
        let from = self.owners[partition];
        let costs = self.costs;
        let position = |bin: &Bin| {
            bin.movable
                .partition_point(|&other| (costs[other], other) < (costs[partition], partition))
        };
        let old = position(&self.bins[from]);
        let new = position(&self.bins[to]);
        self.bins[from].movable.remove(old);
        self.bins[to].movable.insert(new, partition);
        self.bins[from].count -= 1;
        self.bins[to].count += 1;
        self.add_and_rank(from, -costs[partition]);
        self.add_and_rank(to, costs[partition]);
        self.owners[partition] = to;
        self.reasons[partition].get_or_insert(reason);
    }

    /// Returns each partition's next owner, and the moves that lead there from the current owners.
    /// A partition that was moved away and back again is not listed as a move.
    pub(super) fn finish(self) -> (Vec<usize>, Vec<Move>) {
        let moves = self.owners.iter().enumerate().filter_map(|(partition, &to)| {
            let from = self.current_owner(partition);
            let reason = self.reasons[partition]?;
            if from == Some(to) {
                return None;
            }
            Some(Move { partition, from, to, reason })
        });
        let moves = moves.collect();
        (self.owners, moves)
    }

    /// Returns whether the partition is so light that moving it would relieve nobody.
    pub(super) fn is_idle(&self, partition: usize) -> bool {
        self.costs[partition] <= self.negligible
    }

    /// Returns the partition's owner in the planner's input, if that is a valid index.
    pub(super) fn current_owner(&self, partition: usize) -> Option<usize> {
        self.partitions[partition].owner.filter(|&owner| owner < self.bins.len())
    }

    /// Gives a partition its first owner in this assignment. This does not update `movable` or
    /// `ranking`, because `new` builds those afterwards.
    fn assign(&mut self, partition: usize, worker: usize) {
        self.owners[partition] = worker;
        self.bins[worker].count += 1;
        self.bins[worker].busy += self.costs[partition] * self.bins[worker].per_cost;
    }

    /// Returns the best owner for a partition that needs one.
    ///
    /// That is the worker that would be least busy after taking the partition, among those that
    /// have room, are not closed, and are not in the partition's `avoid` list. If there is no such
    /// worker, it falls back to the current owner, then to a closed worker, and finally to an
    /// avoided one.
    ///
    /// `is_avoided` is only a buffer, which saves an allocation per call.
    fn best_home(&self, partition: usize, is_avoided: &mut Vec<bool>) -> usize {
        is_avoided.clear();
        is_avoided.resize(self.bins.len(), false);
        for &worker in &self.partitions[partition].avoid {
            if let Some(flag) = is_avoided.get_mut(worker) {
                *flag = true;
            }
        }
        let cost = self.costs[partition];
        // Find the least busy worker of each tier: open, closed, avoided, and both avoided and
        // closed.
        let mut least = [f64::INFINITY; 4];
        let mut best = [None; 4];
        for (worker, (bin, &is_avoided)) in self.bins.iter().zip(&*is_avoided).enumerate() {
            let tier = 2 * usize::from(is_avoided) + usize::from(bin.is_closed);
            let busy = bin.busy + cost * bin.per_cost;
            if busy < least[tier] && bin.room() > 0 {
                least[tier] = busy;
                best[tier] = Some(worker);
            }
        }
        best[0].or(self.current_owner(partition)).or(best.into_iter().flatten().next()).unwrap_or(0)
    }

    /// Adds a cost, which may be negative, to a worker, and keeps the ranking sorted.
    fn add_and_rank(&mut self, worker: usize, cost: f64) {
        self.ranking.remove(self.rank(worker));
        self.bins[worker].busy += cost * self.bins[worker].per_cost;
        self.ranking.insert(self.rank(worker), worker);
    }

    /// Returns the worker's position in the ranking. Equally busy workers are in the order of their
    /// indices.
    fn rank(&self, worker: usize) -> usize {
        self.ranking.partition_point(|&other| {
            (self.bins[other].busy, other) < (self.bins[worker].busy, worker)
        })
    }
}
