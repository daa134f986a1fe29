//! The register of holds, which alone decides when a revoked partition is released.
//!
//! When the store revokes a partition, jobs may still be running on it, and the next owner must not
//! start before they end. So each job runs under a [`Hold`], and the register counts the holds on
//! each partition. A revoked partition is released when its last hold ends. If a hold never ends,
//! the partition is released at its drain deadline, one drain timeout after the revocation.
//!
//! A *tenure* is an unbroken period in which one worker owns a partition, so that no other worker
//! can have owned it in between.
//!
//! When the worker loses a partition, the holds on it must become void, but the register has no
//! access to the `Hold` values that it has handed out. So it numbers each partition's tenures. A
//! hold carries the number of the tenure in which it began, and is void once that tenure has ended.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::partitions::{Machine, PartitionSet};
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// Keeps a partition from moving while work runs on it, for at most the drain timeout.
///
/// End the hold with [`end_hold`](super::Worker::end_hold). If you just drop it, the next owner has
/// to wait until the drain deadline, and the worker [reports](super::Diagnostic::DrainTimedOut) the
/// timeout.
///
/// A hold does not protect your work once the lease has expired, so check
/// [`may_finish`](super::Worker::may_finish) before each side effect. A hold excludes other
/// workers, but not other holds on the same worker.
#[derive(PartialEq, Eq, Debug)]
#[must_use = "give it back with `Worker::end_hold`"]
pub struct Hold {
    worker: WorkerId,
    partition: u16,
    /// The tenure in which the hold began.
    tenure: u32,
    /// The fencing token for the job's side effects.
    token: i64,
    /// The lease's token when the tenure began.
    first_token: i64,
    /// The lease's token when the hold began. From `first_token` to this one, the worker has owned
    /// the partition without a break, so `share_token` accepts the tokens in that range.
    latest_token: i64,
}

impl Hold {
    /// Returns the partition.
    pub const fn partition(&self) -> u16 {
        self.partition
    }

    /// Returns the fencing token. Send it with each write, and have your database refuse a write
    /// whose token is lower than one it has already seen. That fences off former owners of the
    /// partition.
    ///
    /// All holds on a partition have the same token until the worker loses the partition, unless
    /// you change it with [`share_token`](Self::share_token).
    ///
    /// A later owner of the partition gets a greater token. The only exception is if the store has
    /// forgotten the earlier token, for example after data loss, and its clock is also behind.
    #[doc(alias = "fencing_token")]
    pub const fn token(&self) -> i64 {
        self.token
    }

    /// Makes this hold use the same fencing token as other work that this worker runs on the
    /// partition, so that neither fences the other off.
    ///
    /// You need this only if some of your work takes its token from an
    /// [assignment](super::Assignment). An assignment's token rises whenever the worker is granted
    /// any partition, so it can differ from the hold's token.
    ///
    /// Pass the tokens that your other work uses as `tokens`, in order of preference. The hold
    /// takes the first one that is safe to share. A token is safe if the worker's lease had it at
    /// some point between the grant of this partition and the start of the hold. Any other token
    /// could date from a time when another worker owned the partition. If none of the tokens is
    /// safe, the hold keeps its own.
    pub fn share_token(&mut self, tokens: impl IntoIterator<Item = i64>) {
        let covered = self.first_token..=self.latest_token;
        if let Some(token) = tokens.into_iter().find(|token| covered.contains(token)) {
            self.token = token;
        }
    }
}

/// The holds of one worker, and their deadlines.
#[derive(Debug)]
pub(super) struct Holds {
    worker: WorkerId,
    partition_count: u32,
    drain_timeout: Duration,
    /// Indexed by partition. Allocated with the first grant, so that a hold allocates nothing.
    by_partition: Vec<PartitionHolds>,
    /// A copy of the machine's state as of the latest [`follow`](Self::follow), used to find out
    /// what has changed:
    ///
    /// - `active` are the partitions that are owned and not revoked.
    /// - `draining` are those that are revoked but not yet released.
    /// - `leased_until` is the end of the lease. Once the worker has stopped, `follow` may set it
    ///   earlier than that.
    active: PartitionSet,
    draining: PartitionSet,
    leased_until: Instant,
    /// The draining partitions with their deadlines, earliest first.
    revocations: VecDeque<(Instant, PartitionSet)>,
    /// Draining partitions whose last hold has ended, and that the worker has yet to release.
    drained: Vec<u16>,
    /// How many times the lease has expired. For work that runs without a hold, the worker compares
    /// two readings of this counter to learn whether the lease was uninterrupted between them.
    pub(super) expiries: u64,
    /// Incremented whenever the deadline of a hold may have moved earlier. A caller that has timers
    /// for these deadlines must reset them when the number changes.
    pub(super) shortenings: u64,
}

/// The holds on one partition in its current tenure.
#[derive(Clone, Copy, Debug, Default)]
struct PartitionHolds {
    /// Counts how often the worker has lost the partition. Holds of an earlier tenure are void.
    tenure: u32,
    /// How many holds of this tenure have not ended.
    holds: u32,
    /// The fencing token that all holds of this tenure get, or zero until the first one begins.
    token: i64,
    /// The lease's token when the tenure began.
    first_token: i64,
}

impl Holds {
    pub(super) fn new(worker: WorkerId, partition_count: u32, drain_timeout: Duration) -> Self {
        Self {
            worker,
            partition_count,
            drain_timeout,
            by_partition: Vec::new(),
            active: PartitionSet::new(),
            draining: PartitionSet::new(),
            leased_until: Instant::ORIGIN,
            revocations: VecDeque::new(),
            drained: Vec::new(),
            expiries: 0,
            shortenings: 0,
        }
    }

    /// Registers a hold on a partition that is active or draining. `token` is the lease's current
    /// fencing token.
    pub(super) fn begin(&mut self, partition: u16, token: i64) -> Hold {
        let entry = &mut self.by_partition[usize::from(partition)];
        entry.holds = entry.holds.saturating_add(1);
        // The lease's token rises whenever any partition is granted. Give all holds of a tenure the
        // token that its first hold got. Otherwise a newer job's writes would fence off an older
        // job on the same worker.
        if entry.token == 0 {
            entry.token = token;
        }
        Hold {
            worker: self.worker,
            partition,
            tenure: entry.tenure,
            token: entry.token,
            first_token: entry.first_token,
            latest_token: token,
        }
    }

    /// Ends a hold. Returns whether it was the last one on a revoked partition.
    pub(super) fn end(&mut self, hold: &Hold) -> bool {
        if !self.is_current(hold) {
            return false;
        }
        let entry = &mut self.by_partition[usize::from(hold.partition)];
        entry.holds -= 1;
        let is_drained = entry.holds == 0 && self.draining.contains(hold.partition);
        if is_drained {
            self.drained.push(hold.partition);
        }
        is_drained
    }

    /// Returns whether this worker issued the hold, and has owned the partition ever since.
    pub(super) fn is_current(&self, hold: &Hold) -> bool {
        let entry = self.by_partition.get(usize::from(hold.partition));
        hold.worker == self.worker
            && entry.is_some_and(|entry| entry.tenure == hold.tenure && entry.holds > 0)
    }

    /// Returns the time until which the hold currently excludes other workers: the end of the lease
    /// or the partition's drain deadline, whichever comes first. For a void hold, returns a time in
    /// the past.
    pub(super) fn drain_until(&self, hold: &Hold) -> Instant {
        if !self.is_current(hold) {
            return Instant::ORIGIN;
        }
        let revocation = self.revocations.iter().find(|(_, set)| set.contains(hold.partition));
        self.within_lease(revocation.map_or(Instant::MAX, |(deadline, _)| *deadline))
    }

    /// Returns `deadline`, or the end of the lease if that comes first.
    pub(super) fn within_lease(&self, deadline: Instant) -> Instant {
        self.leased_until.min(deadline)
    }

    /// Returns the earliest drain deadline among these partitions, for work that covers all of
    /// them. Returns a time in the past if the worker has lost any of them, and [`Instant::MAX`] if
    /// none is revoked.
    pub(super) fn first_deadline(&self, partitions: &PartitionSet) -> Instant {
        // A partition that is no longer active is either draining or lost. Strike out the draining
        // ones, and whatever remains is lost.
        let mut gone = partitions.difference(&self.active);
        let mut first = Instant::MAX;
        for (deadline, revoked) in &self.revocations {
            if !gone.intersection(revoked).is_empty() {
                first = first.min(*deadline);
                gone = gone.difference(revoked);
            }
        }
        if gone.is_empty() { first } else { Instant::ORIGIN }
    }

    /// Adopts the machine's state. Returns a new hold on each partition that the machine has
    /// revoked since the previous call.
    pub(super) fn follow(&mut self, now: Instant, machine: &Machine) -> Vec<Hold> {
        if machine.is_stopped() {
            // A stopped worker sends no more releases, so its partitions stay reserved until the
            // lease expires. Running jobs may use that time, up to the drain timeout.
            let limit = machine.final_expiry().min(now.saturating_add(self.drain_timeout));
            self.set_leased_until(self.leased_until.min(limit));
            self.draining = PartitionSet::new();
            self.drained.clear();
            return Vec::new();
        }
        // The machine reports `ORIGIN` when it has no lease.
        if machine.leased_until() == Instant::ORIGIN && self.leased_until != Instant::ORIGIN {
            self.expiries += 1;
        }
        self.set_leased_until(machine.leased_until());
        let active = machine.active();
        // The machine calls the draining partitions `giving`.
        let draining = machine.giving();
        if self.active == *active && self.draining == *draining {
            return Vec::new();
        }
        let revoked = draining.difference(&self.draining);
        // A partition is lost if it was active and is now neither active nor draining, or if it was
        // draining and no longer is. A partition that went from draining to active is lost too,
        // because it was released and granted anew in between.
        let lost = self.active.difference(active).union(&self.draining).difference(draining);
        // A partition can be granted and revoked between two calls. It needs a tenure too.
        let granted = active.union(&revoked).difference(&self.active);
        self.active.clone_from(active);
        self.draining.clone_from(draining);
        // Count a lost partition as a shortening only if it still has holds. Releasing a partition
        // after its last hold has ended changes no deadline. A rebalance may release thousands of
        // partitions one by one, and counting each release would wake every waiting job each time.
        let voids_holds = lost.iter().any(|partition| self.is_held(partition));
        self.end_tenures(&lost);
        self.begin_tenures(&granted, machine.token());
        if !revoked.is_empty() || voids_holds {
            self.shortenings += 1;
        }
        if !revoked.is_empty() {
            self.revocations.push_back((now.saturating_add(self.drain_timeout), revoked.clone()));
        }
        // Begin a hold on each revoked partition on the caller's behalf. It delays the release
        // until the caller has stopped any work that has no hold of its own.
        revoked.iter().map(|partition| self.begin(partition, machine.token())).collect()
    }

    /// Returns whether the partition has a hold. The partition must have been granted at some
    /// point.
    fn is_held(&self, partition: u16) -> bool {
        self.by_partition[usize::from(partition)].holds > 0
    }

    /// Moves the end of the lease, and counts a shortening if it moves earlier.
    fn set_leased_until(&mut self, time: Instant) {
        if time < self.leased_until {
            self.shortenings += 1;
        }
        self.leased_until = time;
    }

    /// Notes the lease's token at the start of each new tenure. The first call allocates the table.
    fn begin_tenures(&mut self, granted: &PartitionSet, token: i64) {
        self.by_partition.resize(self.partition_count as usize, PartitionHolds::default());
        for partition in granted.iter() {
            self.by_partition[usize::from(partition)].first_token = token;
        }
    }

    /// Voids all holds on partitions that the worker no longer owns.
    fn end_tenures(&mut self, lost: &PartitionSet) {
        for partition in lost.iter() {
            if let Some(entry) = self.by_partition.get_mut(usize::from(partition)) {
                *entry = PartitionHolds {
                    tenure: entry.tenure.wrapping_add(1),
                    ..PartitionHolds::default()
                };
            }
        }
        // Forget pending releases and deadlines too. The partition may be granted and revoked
        // again, and a leftover entry would then release it while its new holds still run.
        self.drained.retain(|partition| !lost.contains(*partition));
        self.revocations.retain_mut(|(_, set)| {
            *set = set.difference(lost);
            !set.is_empty()
        });
    }

    /// Returns the partitions to release because their last hold has ended.
    pub(super) fn take_drained(&mut self) -> Option<PartitionSet> {
        if self.drained.is_empty() {
            return None;
        }
        Some(mem::take(&mut self.drained).into_iter().collect())
    }

    /// Returns the partitions to release because their drain deadline has passed.
    pub(super) fn overdue(&self, now: Instant) -> Option<PartitionSet> {
        let due = self.revocations.iter().take_while(|(deadline, _)| now >= *deadline);
        due.map(|(_, set)| set.clone()).reduce(|all, set| all.union(&set))
    }

    /// Returns the `overdue` partitions whose holds are cut off by the drain deadline, so that the
    /// worker can warn about them.
    pub(super) fn cut_off(&self, overdue: &PartitionSet) -> PartitionSet {
        // After the process was frozen, both the end of the lease and the drain deadline may have
        // passed. If the lease ended first, the holds ended with it, so do not report a drain
        // timeout.
        let first_deadline = self.revocations.front().map(|(deadline, _)| *deadline);
        if first_deadline.is_none_or(|deadline| deadline > self.leased_until) {
            return PartitionSet::new();
        }
        let is_held = |partition: &u16| self.is_held(*partition);
        overdue.intersection(&self.draining).iter().filter(is_held).collect()
    }

    /// Returns `now` if a release waits to be polled, and otherwise the earliest drain deadline.
    pub(super) fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        if !self.drained.is_empty() {
            return Some(now);
        }
        // A stopped worker keeps `revocations`, because they still limit its holds. But it releases
        // nothing, so it needs no timer.
        if self.draining.is_empty() {
            return None;
        }
        self.revocations.front().map(|(deadline, _)| *deadline)
    }
}
