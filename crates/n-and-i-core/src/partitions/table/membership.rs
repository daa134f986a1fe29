//! Membership: which workers share the partitions.
//!
//! Whenever the number of members changes, every member's target changes too. So a rolling deploy
//! would move partitions twice for each worker that it replaces.
//!
//! To avoid that, a new worker starts as a standby, and a departing member passes its target to a
//! standby. If there is no standby, the member leaves a vacancy, which reserves the target for the
//! next new worker for half an interval (rule 9 in `rules/partitions.md`).
//!
//! A drained worker stays in the leaving phase until it joins again.

use super::state::{MemberTarget, Table, WorkerRecord};
use crate::partitions::messages::{Request, Says};
use crate::partitions::set::PartitionSet;
use crate::partitions::view::Phase;
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// The value of `last_request` for a standby that is not in the queue of standbys, because it is
/// new or was skipped as unresponsive. The standby is queued at its next request.
pub(super) const NOT_QUEUED: ServerTime = ServerTime::from_micros(0);
/// Caps the initial revision that `admit` derives from a request's number. Redis stores a revision
/// in nine digits, and this leaves room for it to grow.
const MAX_INITIAL_REVISION: u64 = 500_000_000;

impl Table {
    /// Returns a record for a caller that is new or was evicted. It starts as a standby, until
    /// `apply_intent` moves it to the phase that it asks for.
    pub(super) fn admit(&mut self, request: &Request) -> WorkerRecord {
        self.slots.push(request.worker);
        WorkerRecord {
            slot: self.slots.len() - 1,
            number: 0,
            answer: 0,
            last_request: NOT_QUEUED,
            // The revision must exceed the caller's, so that the reply carries the assignment.
            //
            // If the caller was evicted, the revision should also exceed that of its deleted
            // record. If a failover later restores that record, the worker's revision is then
            // higher than the stored one, which reveals the data loss. An evicted caller may send
            // revision 0, so `request.revision` is not enough. Use its request number as a lower
            // bound too, because that number keeps rising.
            revision: (request.revision + 1).max(request.number.min(MAX_INITIAL_REVISION)),
            token: request.token,
            phase: Phase::Standby,
            target: MemberTarget::default(),
            assigned: PartitionSet::new(),
        }
    }

    /// Renews the caller's lease by recording this answer's number. The caller is evicted only once
    /// another worker reports that the leases up to that number have expired.
    pub(super) fn record_request(
        &self,
        caller: &mut WorkerRecord,
        request: &Request,
        at: ServerTime,
    ) {
        caller.number = request.number;
        caller.answer = self.answers;
        caller.last_request = at;
    }

    /// Moves the caller to the phase that it asks for in `request.says`. `Stays` asks to join, or
    /// to remain a member.
    ///
    /// A worker that asks to stand by joins at once if there is a vacancy, if the group has no
    /// member, or if it cannot be queued. `is_queued` says whether the caller is already in the
    /// queue of standbys.
    pub(super) fn apply_intent(
        &mut self,
        caller: &mut WorkerRecord,
        request: &Request,
        is_queued: bool,
    ) {
        // A standby that has timed out asks to join. Keep it waiting while another worker seems to
        // have crashed, because it may soon inherit that worker's place (rule 13).
        let stands_by = request.says == Says::StandsBy
            || (request.says == Says::Stays && self.may_be_overdue(request));
        match (request.says, caller.phase) {
            (_, Phase::Standby) if stands_by => {
                let is_needed = !self.vacancies.is_empty() || self.members == 0;
                if is_needed || !(is_queued || self.enqueue_standby(request.worker)) {
                    self.join(caller);
                }
            }
            (Says::Stays | Says::Claims, Phase::Standby) | (Says::Stays, Phase::Leaving) => {
                self.join(caller);
            }
            (Says::Leaves, Phase::Standby) => caller.phase = Phase::Leaving,
            (Says::Leaves, Phase::Member) => self.leave(caller, request),
            _ => {}
        }
    }

    /// Adds the caller to the queue of standbys, and returns whether it was added.
    ///
    /// The caller is not added, and must join instead, if the table is recovering from data loss
    /// (some partitions are `unknown`), or already has one standby per member.
    fn enqueue_standby(&mut self, worker: WorkerId) -> bool {
        // A worker that joins or leaves is not removed from the queue. Drop such entries from the
        // front now, or they would count against the queue's limit.
        while let Some(first) = self.standbys.front()
            && self.records.get(first).is_none_or(|record| record.phase != Phase::Standby)
        {
            self.standbys.pop_front();
        }
        let has_room = self.standbys.len() < self.members as usize && self.unknown.is_empty();
        if has_room {
            self.standbys.push_back(worker);
        }
        has_room
    }

    /// Makes the caller a member, in the oldest vacancy if there is one.
    fn join(&mut self, caller: &mut WorkerRecord) {
        caller.phase = Phase::Member;
        if self.vacancies.is_empty() {
            self.resize(1);
        } else {
            let (_deadline, target) = self.vacancies.remove(0);
            caller.target = target;
        }
    }

    /// Ends the caller's membership. Its target goes to a standby, to a vacancy that lasts half an
    /// interval, or to the other members. The caller keeps its partitions until it releases them.
    fn leave(&mut self, caller: &mut WorkerRecord, request: &Request) {
        self.assign_target(caller);
        caller.phase = Phase::Leaving;
        if self.promote_standby(caller.target, caller.last_request) {
            return;
        }
        // No successor is expected for a drained worker, so the others take its share at once.
        if request.is_drained {
            self.resize(-1);
        } else {
            let deadline = caller.last_request.as_micros() + self.terms.interval_micros() / 2;
            self.vacancies.push((ServerTime::from_micros(deadline), caller.target));
        }
    }

    /// Makes the first responsive standby a member with this target. A standby is responsive if its
    /// latest request is within a quarter of an interval of `at`. Returns false if there is none.
    pub(super) fn promote_standby(&mut self, target: MemberTarget, at: ServerTime) -> bool {
        let quarter = self.terms.interval_micros() / 4;
        while let Some(successor) = self.standbys.pop_front() {
            if let Some(record) = self.records.get_mut(&successor)
                && record.phase == Phase::Standby
            {
                if at.as_micros().abs_diff(record.last_request.as_micros()) < quarter {
                    record.phase = Phase::Member;
                    record.target = target;
                    return true;
                }
                // The standby has missed its polls and may have crashed, so skip it. If it became a
                // member, its share could have no owner until it was evicted.
                record.last_request = NOT_QUEUED;
            }
        }
        false
    }

    /// Changes the member count, and starts a new generation. This invalidates all targets, and
    /// each member gets a new target with its next request.
    pub(super) fn resize(&mut self, change: i32) {
        self.members = self.members.saturating_add_signed(change);
        self.generation += 1;
        self.targets_assigned = 0;
        self.extras_assigned = 0;
    }

    /// Frees the slot (the index in `Table::slots`) of a deleted record. The worker in the last
    /// slot fills the gap.
    pub(super) fn remove_worker(&mut self, slot: usize) {
        self.slots.swap_remove(slot);
        if let Some(moved) = self.slots.get(slot)
            && let Some(record) = self.records.get_mut(moved)
        {
            record.slot = slot;
        }
    }

    /// Stores the caller's record, or removes a caller that shuts down and has released all of its
    /// partitions.
    pub(super) fn save_caller(&mut self, caller: WorkerRecord, request: &Request) {
        if caller.phase == Phase::Leaving && caller.assigned.is_empty() && !request.is_drained {
            self.remove_worker(caller.slot);
        } else {
            self.records.insert(request.worker, caller);
        }
    }
}
