//! Keeps each worker within its limit of partitions.
//!
//! A worker may publish a limit, and failover adds a bound of its own. The numeric planner needs
//! room for every partition. If the limits leave too little, the partitions that do not fit go to
//! an imaginary extra worker, which means that they stay unowned.

use alloc::vec::Vec;

use super::Draft;
use crate::placement::census::{Census, DecodedWorker};
use crate::placement::planner::{self, Outcome, Worker};

/// Failover fills no worker beyond this multiple of its fair count, which bounds how much work it
/// can pile on one healthy worker. Two is the least that lets one of two equal workers take over
/// from the other.
const MAX_FAIR_COUNTS: usize = 2;

impl Draft {
    /// Reads the members' limits, and leaves the partitions beyond a member's limit without an
    /// owner, for the planner to place.
    pub(super) fn apply_limits(&mut self, census: &Census<'_>) {
        let limit = |worker: &DecodedWorker<'_>| {
            worker.report.max_partitions.map_or(usize::MAX, |max| max.get() as usize)
        };
        // A vacancy, or a member whose note (its published settings) has not arrived, has no known
        // limit. It will probably be configured like the other workers, so assume their highest
        // limit, but take no partitions away from it on that guess. A worker that follows plans
        // always publishes a weight, so a weight shows that its note has arrived.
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

    /// Returns how many more partitions each worker can take from workers that are in trouble: as
    /// many as its limit allows, up to twice its fair count.
    pub(crate) fn bounded_rooms(&self) -> Vec<usize> {
        let workers = self.rooms().into_iter().zip(self.counts()).zip(self.fair_counts());
        let bounded = workers.map(|((room, count), fair_count)| {
            room.min((MAX_FAIR_COUNTS * fair_count).saturating_sub(count))
        });
        bounded.collect()
    }

    /// Lowers the limits to the [bounded rooms](Self::bounded_rooms), so that balancing also fills
    /// no worker beyond twice its fair count. Failover calls this while any worker has failures on
    /// record.
    pub(crate) fn bound_planner(&mut self) {
        let rooms = self.bounded_rooms();
        let unowned = self.partitions.iter().filter(|partition| partition.owner.is_none()).count();
        // If most workers have low limits, the others need more than twice their fair count even
        // in a healthy group. The bound must not leave a partition without an owner.
        if rooms.iter().sum::<usize>() >= unowned {
            self.limits =
                self.counts().iter().zip(rooms).map(|(count, room)| count + room).collect();
        }
    }

    /// Runs the planner. In the outcome, a partition that nobody has room for has the index of the
    /// imaginary extra worker as its owner, which is one beyond the last worker.
    ///
    /// The partitions that are left over are the lightest of those that had no owner. So no running
    /// work makes way for other work.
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
            // The extra worker must not lower the others' fair share of the load. The planner cuts
            // a worker's weight down to what its limit allows, and begins with the lowest limit per
            // weight. A huge weight makes the extra worker come first, so that it counts for just
            // its partitions, and the others keep their proportions.
            workers.push(Worker { is_closed: true, ..Worker::new(u32::from(u16::MAX)) });
            limits.push(left_over.len());
        }
        let (owners, moves) = planner::plan_within(&workers, &limits, &self.partitions);
        Outcome { owners, moves, too_hot: planner::too_hot(&self.workers, &self.partitions) }
    }
}
