//! Keeps each worker within its limit of partitions.
//!
//! A worker may publish a limit, and failover may lower the limits further. The numeric planner
//! requires that the limits leave room for every partition. If they do not, the partitions that do
//! not fit are assigned to an imaginary extra worker, which means that they stay unowned.

use alloc::vec::Vec;

use super::Draft;
use crate::partitions::placement::census::{Census, DecodedWorker};
use crate::partitions::placement::planner::{self, Outcome, Worker};

/// When failover moves work away from a failing worker, it fills no other worker beyond this
/// multiple of its fair count, which is the number of partitions that it would have by weight
/// alone. This limits how much work can pile up on one healthy worker. Two is the smallest factor
/// that lets one of two equal workers take over all partitions of the other.
const MAX_FAIR_COUNTS: usize = 2;

impl Draft {
    /// Reads each member's limit of partitions. If a member has more partitions than its limit, the
    /// excess ones lose their owner, so that the planner places them elsewhere.
    pub(super) fn apply_limits(&mut self, census: &Census<'_>) {
        let limit = |worker: &DecodedWorker<'_>| {
            worker.report.max_partitions.map_or(usize::MAX, |max| max.get() as usize)
        };
        // The limit is unknown for a vacancy, and for a member whose note has not arrived yet. Such
        // a worker is probably configured like the others, so assume the highest of their limits.
        // Since that is only a guess, never take partitions away because of it.
        //
        // To tell whether a note has arrived, look for a weight, which every worker that follows
        // plans publishes.
        let announced = census.workers().filter(|worker| worker.report.weight.is_some());
        let assumed = announced.map(limit).max().unwrap_or(usize::MAX);
        let counts = self.counts();
        for (index, count) in counts.into_iter().enumerate() {
            let member = census.members.get(index).filter(|member| member.report.weight.is_some());
            self.limits.push(member.map_or(assumed.max(count), limit));
            let Some(member) = member.filter(|member| limit(member) < count) else { continue };
            let all = (0..=u16::MAX).zip(&mut self.partitions);
            let mut planned: Vec<_> = all.filter(|(_, entry)| entry.owner == Some(index)).collect();
            // Keep the partitions that the member already owns, so that no running work stops.
            planned.sort_by_key(|(partition, _)| !member.view.partitions.contains(*partition));
            for (_, excess) in planned.drain(limit(member)..) {
                excess.owner = None;
                excess.is_pinned = false;
            }
        }
    }

    /// Returns how many more partitions each worker can take.
    pub(crate) fn rooms(&self) -> Vec<usize> {
        let counts = self.counts().into_iter();
        self.limits.iter().zip(counts).map(|(limit, count)| limit.saturating_sub(count)).collect()
    }

    /// Returns how many more partitions each worker can take from failing or slow workers. A worker
    /// may neither exceed its own limit, nor end up with more than twice its [fair
    /// count](Self::fair_count).
    pub(crate) fn bounded_rooms(&self) -> Vec<usize> {
        let workers = self.rooms().into_iter().zip(self.counts()).zip(self.fair_counts());
        let bounded = workers.map(|((room, count), fair_count)| {
            room.min((MAX_FAIR_COUNTS * fair_count).saturating_sub(count))
        });
        bounded.collect()
    }

    /// Lowers the workers' limits according to [`bounded_rooms`](Self::bounded_rooms), so that
    /// ordinary balancing does not fill a worker beyond twice its fair count either. Failover calls
    /// this as long as it has a record of failures for any worker.
    pub(crate) fn bound_planner(&mut self) {
        let rooms = self.bounded_rooms();
        let unowned = self.partitions.iter().filter(|partition| partition.owner.is_none()).count();
        // Skip the bound if it would leave a partition without an owner. That can happen even in a
        // healthy group: if most workers have low limits, the others must take more than twice
        // their fair count.
        if rooms.iter().sum::<usize>() >= unowned {
            self.limits =
                self.counts().iter().zip(rooms).map(|(count, room)| count + room).collect();
        }
    }

    /// Runs the numeric planner.
    ///
    /// If the workers have no room for some partitions, the outcome assigns them to an imaginary
    /// extra worker, whose index is one past the last real worker. These are the lightest of the
    /// partitions that had no owner, so running work is never stopped to make room for other work.
    pub(crate) fn solve(&mut self) -> Outcome {
        let room = self.rooms().into_iter().fold(0, usize::saturating_add);
        let all = (0..=u16::MAX).zip(&self.partitions);
        let unowned =
            all.filter(|(_, entry)| entry.owner.is_none()).map(|(partition, _)| partition);
        let unowned = self.heaviest_first(&unowned.collect());
        let left_over = unowned.get(room..).unwrap_or_default();
        let mut workers = self.workers.clone();
        let mut limits = self.limits.clone();
        if !left_over.is_empty() {
            for &partition in left_over {
                let entry = &mut self.partitions[usize::from(partition)];
                entry.owner = Some(workers.len());
                entry.is_pinned = true;
            }
            // Give the extra worker a huge weight, so that it does not lower the other workers'
            // fair share of the load. This works because the planner reduces each worker's weight
            // to what its limit allows, starting with the worker that has the lowest limit per
            // weight. The extra worker therefore comes first, and ends up with just enough weight
            // for its own partitions, while the others keep their proportions.
            workers.push(Worker { is_closed: true, ..Worker::new(u32::from(u16::MAX)) });
            limits.push(left_over.len());
        }
        let (owners, moves) = planner::plan_within(&workers, &limits, &self.partitions);
        Outcome { owners, moves, too_hot: planner::too_hot(&self.workers, &self.partitions) }
    }
}
