//! Sticky worker indices (places) for the legacy protocol.
//!
//! The legacy protocol derives a worker's partitions from its index, so the index must not depend
//! on the order in which workers register. A worker therefore keeps its index from one interval to
//! the next, as long as the index is below the previous interval's count. Any other worker gets the
//! lowest index that is neither taken nor reserved for a worker that may still keep it.
//!
//! A reply includes the previous interval's stamp only if that interval's count cannot have lost
//! writes. If the stamp is missing, two workers may have had the same index, so the worker does not
//! base a lease on that count.

use std::collections::BTreeMap;

use n_and_i_core::{Reply, ServerTime, Stamp, WorkerId};

use crate::config::Terms;
use crate::registry::store::pairs::expiry::{interval_at, kept_until};
use crate::registry::store::pairs::hand_offs::LatestIntervals;

/// A model of the legacy script's Redis hash, which can be lost only as a whole. Deprecated with
/// that protocol.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Places {
    /// `None` until the first registration, and after the hash was lost.
    group: Option<OpenInterval>,
    /// Each worker's latest registration.
    workers: BTreeMap<WorkerId, HeldIndex>,
    /// The latest holder of each index. That worker may have left since, or have another index.
    holders: Vec<Option<WorkerId>>,
}

/// The latest interval in which a worker has registered.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct OpenInterval {
    terms: Terms,
    /// The interval's number, counted from the Unix epoch.
    interval: u64,
    /// A sequence number for the intervals. Unlike `interval`, it never repeats when the clock
    /// steps back. It advances by one if this interval directly follows the previous one, and by
    /// two otherwise. So if a worker's stored position is exactly one less than this, the worker
    /// registered in the directly preceding interval.
    position: u64,
    /// The number of workers that have registered in this interval.
    count: u32,
    /// One more than the highest index taken.
    top: u32,
    /// Where the search for a free index starts. No lower index is free for a new worker.
    free: u32,
    stamp: Stamp,
    /// The final count of the interval before.
    closing: Option<u32>,
    /// The stamp of the interval before, unless its count may have lost writes.
    previous: Option<Stamp>,
    /// The server's id at the interval's first registration. A failover or a restart changes it.
    server: u64,
    /// When the whole hash expires, unless another interval is opened.
    expires: ServerTime,
}

/// The index that a worker got in its latest registration, and the
/// [position](OpenInterval::position) of that interval.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct HeldIndex {
    position: u64,
    index: u32,
}

impl Places {
    /// Counts a worker in the interval that contains `at`, and returns its index. `stamp` is used
    /// only if this is the interval's first registration. The caller has checked that `terms`, the
    /// worker's interval and partition count, match the group's.
    pub(crate) fn register(
        &mut self,
        at: ServerTime,
        server: u64,
        terms: Terms,
        worker: WorkerId,
        stamp: Stamp,
    ) -> Reply {
        if self.terms(at).is_none() {
            *self = Self::default();
        }
        let mut group = self.opened(at, server, terms, stamp);
        let place = self.workers.get(&worker).copied();
        let index = match place {
            // A retry gets the same index.
            Some(place) if place.position == group.position => place.index,
            place => {
                group.count = group.count.saturating_add(1);
                let can_keep = |place: &HeldIndex| {
                    let is_of_previous_interval = place.position + 1 == group.position;
                    is_of_previous_interval
                        && group.closing.is_some_and(|closing| place.index < closing)
                };
                match place.filter(can_keep) {
                    Some(kept) => kept.index,
                    None => self.next_free(&mut group),
                }
            }
        };
        group.top = group.top.max(index + 1);
        self.take(index, worker, &group);
        self.prune_indices(&group);
        self.group = Some(group);
        let mut reply = Reply::new(group.interval, index, at, group.stamp);
        reply.replicas = group.closing;
        reply.previous_stamp = group.previous;
        // Tell the worker that it may also use this index for the previous interval. That is safe
        // in both possible cases: either this worker held the index in that interval, or the index
        // gave no worker any tasks. An index gives no tasks if nobody holds it, or if it is greater
        // than or equal to the interval's count of workers.
        reply.is_kept = true;
        reply
    }

    /// Returns the group's state, advanced to the interval that contains `at`.
    fn opened(&self, at: ServerTime, server: u64, terms: Terms, stamp: Stamp) -> OpenInterval {
        let interval = interval_at(at, terms);
        let mut opened = OpenInterval {
            terms,
            interval,
            position: 1,
            count: 0,
            top: 0,
            free: 0,
            stamp,
            closing: None,
            previous: None,
            server,
            expires: kept_until(at, terms),
        };
        let Some(group) = self.group else { return opened };
        if group.interval == interval {
            return group;
        }
        if group.interval.checked_add(1) == Some(interval) {
            opened.position = group.position + 1;
            opened.closing = Some(group.count);
            // Pass on the previous interval's stamp only if the server is still the same. After a
            // failover or a restart, the count may be missing the latest registrations.
            if group.server == server {
                opened.previous = Some(group.stamp);
            }
            // If the previous interval used exactly the indices below its count, each of them may
            // be kept by its holder. The search for a free index can then start after them.
            if group.top == group.count {
                opened.free = group.count;
            }
        } else {
            opened.position = group.position + 2;
        }
        opened
    }

    /// Returns the lowest index that is not taken in this interval, and that no worker of the
    /// interval before may still keep.
    fn next_free(&self, group: &mut OpenInterval) -> u32 {
        let closing = group.closing.unwrap_or(0);
        let is_taken = |index: u32| {
            self.taken_at(index).is_some_and(|position| {
                position == group.position || (position + 1 == group.position && index < closing)
            })
        };
        let mut index = group.free;
        while is_taken(index) {
            index += 1;
        }
        group.free = index + 1;
        index
    }

    /// Returns the position of the latest interval in which a worker had this index, or `None` if
    /// nobody had it, or if that worker has got another index since.
    fn taken_at(&self, index: u32) -> Option<u64> {
        let worker = self.holders.get(to_usize(index)).copied().flatten()?;
        let place = self.workers.get(&worker).filter(|place| place.index == index);
        place.map(|place| place.position)
    }

    /// Records the index's new holder, and forgets the worker that it replaces.
    fn take(&mut self, index: u32, worker: WorkerId, group: &OpenInterval) {
        let place = to_usize(index);
        if self.holders.len() <= place {
            self.holders.resize(place + 1, None);
        }
        let before = self.holders[place].replace(worker);
        if let Some(before) = before.filter(|before| *before != worker) {
            self.forget_worker(before, index);
        }
        self.workers.insert(worker, HeldIndex { position: group.position, index });
    }

    /// Removes the highest indices and their holders, so that the stored data shrinks with the
    /// group. An index stays if it is taken in this interval, or if its holder from the previous
    /// interval may still keep it. Each call removes at most two indices, to bound the cost of a
    /// request.
    fn prune_indices(&mut self, group: &OpenInterval) {
        let lowest = to_usize(group.top.max(group.closing.unwrap_or(0)));
        for _ in 0..2 {
            if self.holders.len() > lowest
                && let Some(holder) = self.holders.pop().flatten()
            {
                let index = u32::try_from(self.holders.len()).unwrap_or(u32::MAX);
                self.forget_worker(holder, index);
            }
        }
    }

    /// Forgets the former holder of `index`, unless that worker has got another index since.
    fn forget_worker(&mut self, worker: WorkerId, index: u32) {
        if self.workers.get(&worker).is_some_and(|place| place.index == index) {
            self.workers.remove(&worker);
        }
    }

    /// Returns the stamps and counts that a hand-off needs to decide whether a leaving worker's
    /// index can still pass to a successor. Returns `None` after a failover or restart, because the
    /// server may have lost the record that another worker has already taken the index.
    pub(crate) fn snapshot(&self, server: u64) -> Option<LatestIntervals> {
        let group = self.group.filter(|group| group.server == server)?;
        let counts = [group.count, group.closing.unwrap_or(0)];
        Some(LatestIntervals {
            interval: group.interval,
            stamp: group.stamp,
            previous: group.previous,
            counts,
            hides_loss: false,
        })
    }

    /// Returns the group's interval and partition count, or `None` if the hash is empty or has
    /// expired.
    pub(crate) fn terms(&self, at: ServerTime) -> Option<Terms> {
        self.group.filter(|group| group.expires >= at).map(|group| group.terms)
    }

    /// Returns the numbers of stored workers and indices, so that tests can check that they shrink
    /// with the group.
    pub fn size(&self) -> (usize, usize) {
        (self.workers.len(), self.holders.iter().flatten().count())
    }
}

fn to_usize(index: u32) -> usize {
    usize::try_from(index).unwrap_or(usize::MAX)
}
