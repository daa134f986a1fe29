//! Assignment: which partitions each worker owns.
//!
//! Every partition is in exactly one set: `free`, one worker's `assigned`, or `unknown`. A
//! partition is `unknown` if a lease from before a data loss may still cover it.
//!
//! The table never takes a partition from a live worker. Instead, its reply says how many
//! partitions the worker must give up, and the worker releases them once their jobs have finished.
//!
//! A change of the group's size starts a new generation, and each member gets its new target with
//! its next request. So no request has to update all records.

use super::state::{MemberTarget, Table, WorkerRecord};
use crate::partitions::messages::{Request, Says};
use crate::partitions::set::PartitionSet;
use crate::partitions::spread::{self, MAX_SPREAD_PARTITIONS};
use crate::time::ServerTime;

impl Table {
    /// Handles a claim after data loss, in which the caller says that it still leases the
    /// partitions in `request.had`. The caller gets them back, except for any that another worker
    /// owns.
    pub(super) fn claim(&mut self, caller: &mut WorkerRecord, request: &Request) {
        if request.says == Says::Claims {
            let claimed = request.had.intersection(&self.unknown.union(&self.free));
            self.unknown = self.unknown.difference(&claimed);
            self.free = self.free.difference(&claimed);
            caller.assigned = caller.assigned.union(&claimed);
        }
    }

    /// Frees the partitions that the caller releases in `request.returns`. This also raises the
    /// revision, so that the reply carries the remaining assignment.
    pub(super) fn release(&mut self, caller: &mut WorkerRecord, request: &Request) {
        let released = caller.assigned.intersection(&request.returns);
        if !released.is_empty() {
            caller.assigned = caller.assigned.difference(&released);
            caller.revision += 1;
            self.free = self.free.union(&released);
        }
    }

    /// Sets how many partitions a member should own in this generation.
    ///
    /// The members' targets add up to the partition count. If the partitions do not divide evenly,
    /// some members get one extra partition. Members that already own an extra partition are
    /// preferred, so that few partitions move.
    pub(super) fn assign_target(&mut self, member: &mut WorkerRecord) {
        if member.target.generation == self.generation {
            return;
        }
        let base = self.terms.partitions / self.members;
        let remainder = self.terms.partitions % self.members;
        self.targets_assigned += 1;
        // Count the members that have yet to get a target after this one. Leave out vacancies with
        // an outdated target. They count as members, but they send no requests, so we cannot rely
        // on them to take an extra partition.
        let outdated = self
            .vacancies
            .iter()
            .filter(|(_, target)| target.generation != self.generation)
            .count();
        let members_left = (self.members - self.targets_assigned) as usize - outdated;
        let extras_left = remainder - self.extras_assigned;
        let owns_extra = member.assigned.len() > base;
        // If more extra partitions are left than members without a target, this member must take
        // one. Otherwise a partition would be in nobody's target.
        let must_take_extra = extras_left as usize > members_left;
        let has_extra = extras_left > 0 && (owns_extra || must_take_extra);
        self.extras_assigned += u32::from(has_extra);
        member.target =
            MemberTarget { generation: self.generation, count: base + u32::from(has_extra) };
    }

    /// Chooses the free partitions to grant.
    ///
    /// A caller that follows a load-balancing plan gets the free partitions that it asks for. Any
    /// other caller gets enough to reach its target, preferably those that it owned before its
    /// lease expired (`request.had`).
    fn pick_free(&self, caller: &WorkerRecord, request: &Request) -> PartitionSet {
        if let Some(planned) = &request.planned {
            return self.free.intersection(planned);
        }
        let wanted = caller.target.count.saturating_sub(caller.assigned.len());
        let preferred = self.pick(&self.free.intersection(&request.had), wanted, caller);
        let others = self.pick(&self.free.difference(&preferred), wanted - preferred.len(), caller);
        preferred.union(&others)
    }

    /// Chooses up to `wanted` of the candidates.
    ///
    /// They are evenly spaced, so that tasks with consecutive ids get different owners. If the
    /// group has very many partitions, this chooses the lowest ones instead, because scattered sets
    /// would be too costly for the registry.
    fn pick(&self, candidates: &PartitionSet, wanted: u32, caller: &WorkerRecord) -> PartitionSet {
        if self.terms.partitions > MAX_SPREAD_PARTITIONS {
            candidates.lowest(wanted)
        } else {
            spread::pick(candidates, wanted, &caller.assigned)
        }
    }

    /// Grants free partitions to the caller. The caller gets a new fencing token if it is granted
    /// any, or if it is starting its work afresh.
    pub(super) fn grant(&mut self, caller: &mut WorkerRecord, request: &Request, at: ServerTime) {
        let granted = self.pick_free(caller, request);
        if !granted.is_empty() {
            self.free = self.free.difference(&granted);
            caller.assigned = caller.assigned.union(&granted);
            caller.revision += 1;
        }
        // Revision 0 means that the caller holds no assignment, for example because its lease
        // expired but it was not evicted yet. It is starting its work afresh, so it needs a new
        // token even if it is granted nothing new. A claim after data loss also has revision 0, but
        // it continues an uninterrupted lease, so the caller keeps its token.
        let starts_afresh = request.revision == 0 && request.says != Says::Claims;
        if !granted.is_empty() || starts_afresh {
            let millis = i64::try_from(at.as_micros() / 1_000).unwrap_or(i64::MAX);
            // Derive the token from the clock, so that tokens keep rising even if the table is lost
            // and no worker survives to report the latest one.
            self.token = millis.max(self.token + 1);
            caller.token = self.token;
        }
    }
}
