//! The worker's partitions, from grant to release.
//!
//! The registry only knows which partitions are assigned to the worker. The worker needs more
//! detail, because it may not use every assigned partition: a grant may not be safe to use yet, or
//! the partition may have been revoked. For example, an answer can still list a partition that the
//! worker has already drained, and work on it must not start again. So the worker keeps one set of
//! partitions for each stage.
//!
//! Some registries cannot detect that a failover has lost their latest writes. A grant from such a
//! registry is *unconfirmed* until a later answer shows that it was not lost. Grants from other
//! registries are active at once.

use alloc::collections::VecDeque;
use core::mem;
use core::time::Duration;

use crate::partitions::messages::{Granted, Request, Says};
use crate::partitions::set::PartitionSet;
use crate::partitions::spread::{self, MAX_SPREAD_PARTITIONS};
use crate::time::Instant;

/// The partitions assigned to the worker. Each moves through `unconfirmed`, `active`, `draining`
/// and `released`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Holdings {
    /// Grants that a failover could still undo without anyone noticing, with their arrival times,
    /// oldest first.
    unconfirmed: VecDeque<(Instant, PartitionSet)>,
    /// The consumer may start tasks on these until shortly before the lease expires.
    active: PartitionSet,
    /// Revoked. The consumer may finish its tasks until `drain_deadline` (rule 3 in
    /// `rules/partitions.md`).
    draining: PartitionSet,
    /// Drained. Every request lists these until the registry acknowledges the release.
    released: PartitionSet,
    /// The partitions that were active when the lease expired. The worker asks to get them back
    /// (rule 6).
    previous: PartitionSet,
    /// The fencing token of the latest grant, or 0 before the first.
    token: i64,
    /// How long tasks may keep running on a revoked partition.
    drain_timeout: Duration,
    /// When the draining partitions are released, even if their tasks have not finished.
    drain_deadline: Option<Instant>,
}

impl Holdings {
    pub(super) fn new(drain_timeout: Duration) -> Self {
        Self { drain_timeout, ..Self::default() }
    }

    pub(super) const fn active(&self) -> &PartitionSet {
        &self.active
    }

    pub(super) const fn draining(&self) -> &PartitionSet {
        &self.draining
    }

    pub(super) const fn token(&self) -> i64 {
        self.token
    }

    /// Returns when the drain times out, or `None` if no partition is draining.
    pub(super) fn drain_deadline(&self) -> Option<Instant> {
        if self.draining.is_empty() { None } else { self.drain_deadline }
    }

    /// Returns whether the consumer may be working on any partition.
    pub(super) fn is_in_use(&self) -> bool {
        !self.active.is_empty() || !self.draining.is_empty()
    }

    /// Returns how many partitions the consumer is working on, or soon will be.
    pub(super) fn count(&self) -> u32 {
        let unconfirmed = self.unconfirmed.iter().map(|(_, grant)| grant.len());
        self.active.len() + self.draining.len() + unconfirmed.sum::<u32>()
    }

    /// Returns whether any grant awaits confirmation.
    pub(super) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Returns whether the registry has yet to acknowledge a release.
    pub(super) fn has_pending_release(&self) -> bool {
        !self.released.is_empty()
    }

    /// Returns whether a departing worker has nothing left to drain or release.
    ///
    /// There is no need to check for unconfirmed grants. The worker released them when it began to
    /// depart, and it declines new ones.
    pub(super) fn is_handed_over(&self) -> bool {
        !self.is_in_use() && !self.has_pending_release()
    }

    /// Adopts an assignment. If the registry can detect data loss, new partitions become active at
    /// once. Otherwise they wait for confirmation.
    pub(super) fn accept(&mut self, now: Instant, granted: &Granted, detects_data_loss: bool) {
        let usable = self.reconcile(&granted.partitions);
        self.token = granted.token;
        if detects_data_loss {
            self.active = usable;
        } else {
            self.active = self.active.intersection(&usable);
            // A grant that is already waiting keeps its arrival time. Otherwise every new
            // assignment would restart its wait.
            let mut new = usable.difference(&self.active);
            for (_, grant) in &mut self.unconfirmed {
                *grant = grant.intersection(&usable);
                new = new.difference(grant);
            }
            self.unconfirmed.push_back((now, new));
            self.unconfirmed.retain(|(_, grant)| !grant.is_empty());
        }
        // This assignment was the registry's chance to give the previous partitions back, so stop
        // asking for them.
        if !granted.partitions.is_empty() {
            self.previous = PartitionSet::new();
        }
    }

    /// Handles an assignment for a departing worker, in place of `accept`.
    ///
    /// Such a worker takes no more partitions, so this releases any new ones. They need no drain,
    /// because the consumer never saw them.
    pub(super) fn decline(&mut self, granted: &Granted) {
        let usable = self.reconcile(&granted.partitions);
        // A departing worker keeps working for a moment after it has announced its departure. So
        // its active partitions stay active as long as they are assigned, and only the others are
        // released.
        self.active = self.active.intersection(&usable);
        self.released = self.released.union(&usable.difference(&self.active));
    }

    /// Releases the newly assigned partitions that are not in `planned`, the worker's part of the
    /// load-balancing plan.
    ///
    /// Call this before `accept`, so that `accept` skips the released partitions.
    pub(super) fn decline_unplanned(&mut self, granted: &Granted, planned: &PartitionSet) {
        let unused = self.reconcile(&granted.partitions).difference(&self.active);
        self.released = self.released.union(&unused.difference(planned));
    }

    /// Releases newly assigned partitions that would take the worker over its limit of `max`, and
    /// returns whether there were any. `total` is the group's partition count.
    ///
    /// Call this before `accept`, so that `accept` skips the released partitions.
    pub(super) fn decline_excess(&mut self, granted: &Granted, max: u32, total: u32) -> bool {
        let usable = self.reconcile(&granted.partitions);
        let new = self.missing(&usable);
        let excess = (usable.len() + self.draining.len()).saturating_sub(max).min(new.len());
        // A worker whose lease has expired should get its previous partitions back (rule 6), so
        // decline the others first.
        let unfamiliar = pick(&new.difference(&self.previous), excess, total);
        let others = pick(&new.difference(&unfamiliar), excess - unfamiliar.len(), total);
        self.released = self.released.union(&unfamiliar).union(&others);
        excess > 0
    }

    /// Drops the draining and released partitions that are no longer assigned. Returns the
    /// partitions of `assigned` that the worker may use: those that are neither draining nor
    /// released.
    fn reconcile(&mut self, assigned: &PartitionSet) -> PartitionSet {
        self.draining = self.draining.intersection(assigned);
        self.released = self.released.intersection(assigned);
        assigned.difference(&self.draining).difference(&self.released)
    }

    /// Activates the grants that are confirmed by the answer to a request sent at `sent_at`.
    ///
    /// A grant is confirmed if it arrived at least `delay` before `sent_at`, because a failover can
    /// only lose writes that are more recent than `delay`.
    pub(super) fn confirm(&mut self, sent_at: Instant, delay: Duration) {
        while let Some((arrived_at, grant)) = self.unconfirmed.front()
            && sent_at >= arrived_at.saturating_add(delay)
        {
            self.active = self.active.union(grant);
            self.unconfirmed.pop_front();
        }
    }

    /// Revokes active partitions until `total` partitions are draining or released.
    ///
    /// Partitions that are already draining or released count towards `total`, because the registry
    /// keeps asking for the same number until it receives the release.
    ///
    /// The `pinned` partitions are never revoked. Returns how many more partitions would have to be
    /// revoked to reach `total`.
    pub(super) fn revoke(
        &mut self,
        now: Instant,
        total: u32,
        pinned: &PartitionSet,
        partition_count: u32,
    ) -> u32 {
        let missing = total.saturating_sub(self.draining.len() + self.released.len());
        if missing == 0 {
            return 0;
        }
        let revoked = pick(&self.active.difference(pinned), missing, partition_count);
        self.drain(now, &revoked);
        missing - revoked.len()
    }

    /// Drains all active partitions, and releases the unconfirmed ones, which the consumer never
    /// saw.
    pub(super) fn revoke_all(&mut self, now: Instant) {
        self.revoke_except(now, &PartitionSet::new());
    }

    /// Like `revoke_all`, but keeps the partitions in `kept`.
    pub(super) fn revoke_except(&mut self, now: Instant, kept: &PartitionSet) {
        for (_, grant) in &mut self.unconfirmed {
            self.released = self.released.union(&grant.difference(kept));
            *grant = grant.intersection(kept);
        }
        self.unconfirmed.retain(|(_, grant)| !grant.is_empty());
        self.drain(now, &self.active.difference(kept));
    }

    /// Returns the partitions of `planned` that the registry has yet to grant, or to grant again
    /// after their release.
    pub(super) fn missing(&self, planned: &PartitionSet) -> PartitionSet {
        let unused = planned.difference(&self.active).difference(&self.draining);
        self.unconfirmed.iter().fold(unused, |missing, (_, grant)| missing.difference(grant))
    }

    /// Moves active partitions to `draining`. This restarts the drain timeout, which all draining
    /// partitions share.
    fn drain(&mut self, now: Instant, revoked: &PartitionSet) {
        if !revoked.is_empty() {
            self.active = self.active.difference(revoked);
            self.draining = self.draining.union(revoked);
            self.drain_deadline = Some(now.saturating_add(self.drain_timeout));
        }
    }

    /// Releases the draining partitions among `finished`. Returns whether there were any.
    pub(super) fn release(&mut self, finished: &PartitionSet) -> bool {
        let drained = self.draining.intersection(finished);
        self.draining = self.draining.difference(&drained);
        self.released = self.released.union(&drained);
        !drained.is_empty()
    }

    /// Forgets released partitions, once the registry has answered a request that listed them.
    pub(super) fn acknowledge_release(&mut self, partitions: &PartitionSet) {
        self.released = self.released.difference(partitions);
    }

    /// Drops the unconfirmed and released partitions. After the registry has lost its data, the
    /// worker claims back only those that the consumer may be working on.
    pub(super) fn retain_in_use(&mut self) {
        self.unconfirmed.clear();
        self.released = PartitionSet::new();
    }

    /// Drops every partition at the end of the lease, and remembers which were active.
    pub(super) fn expire(&mut self) {
        self.retain_in_use();
        self.draining = PartitionSet::new();
        if !self.active.is_empty() {
            self.previous = mem::take(&mut self.active);
        }
    }

    /// Fills in the request's `returns` and `had`.
    ///
    /// `returns` lists the partitions that the worker releases. In a claim after data loss, `had`
    /// lists the partitions that the worker still leases. After the lease has expired, it lists
    /// those that the worker wants back.
    pub(super) fn write_to(&self, request: &mut Request) {
        request.returns = self.released.clone();
        if request.says == Says::Claims {
            request.had = self.active.union(&self.draining);
        } else if self.active.is_empty() {
            request.had = self.previous.clone();
        }
    }
}

/// Chooses up to `count` partitions to give up.
///
/// They are evenly spaced, so that tasks with consecutive ids get different owners. If the group
/// has very many partitions, this chooses the highest ones instead, because scattered sets would be
/// too costly for the registry.
fn pick(candidates: &PartitionSet, count: u32, partition_count: u32) -> PartitionSet {
    if partition_count > MAX_SPREAD_PARTITIONS {
        candidates.highest(count)
    } else {
        // `spread::pick` uses `owned` only as an offset, so that different workers pick
        // differently.
        let owned = candidates;
        spread::pick(candidates, count, owned)
    }
}
