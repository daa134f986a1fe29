//! Keeps work away from a worker that was at fault, and gives it back in steps.
//!
//! A worker without work reports no failures, so only work can show whether it has been repaired.
//! After a wait, it gets one partition as a probe, then four more, and then its share of the load.
//! A failed probe or a relapse right after the probation is a *strike*, which doubles the wait.
//!
//! Meanwhile the other workers carry its share, perhaps beyond their capacity. So the wait is
//! bounded, and a probation that seems to make the others fail is lifted.

use alloc::vec::Vec;
use core::time::Duration;

use super::evacuation::MIN_TRIAL;
use super::{Failover, seconds};
use crate::partitions::PartitionSet;
use crate::placement::incidents::Probation;

/// The wait before the first probe. It doubles with each further strike.
const FIRST_WAIT: Duration = Duration::from_secs(120);
/// The most strikes that count. A probation begins with one, so the longest wait is 16 minutes.
const MAX_STRIKES: u8 = 4;
/// How many partitions return before the worker gets its share: one, and then the others.
const PROBES: usize = 5;

impl Failover<'_> {
    /// Starts or prolongs a probation. The `recovered` partitions have failed on the member, and
    /// run elsewhere.
    pub(super) fn begin_probation(&mut self, member: usize, recovered: &PartitionSet) {
        // A worker can pass its probes and still fail at its full share, as when it lacks memory.
        // Its record of failures (`suspect`) then still has the strikes of the last probation. The
        // new probation continues from them, so that the worker waits longer after each relapse.
        // The record of a worker that has recovered in between has started over, without strikes.
        let new = Probation {
            strikes: self.suspect(member).strikes.min(MAX_STRIKES - 1) + 1,
            failing_before: self.failing_except(member),
            ..Probation::default()
        };
        let id = self.evidence.members[member].id;
        let probation = self.incidents.probations.entry(id).or_insert(new);
        probation.since = self.now;
        probation.has_passed = false;
        // Keep the heaviest partitions as probes. A crash fails idle partitions too, but an idle
        // probe would pass on a worker that is still broken.
        let candidates = self.draft.heaviest_first(&probation.probes.union(recovered));
        probation.probes = candidates.into_iter().take(PROBES).collect();
    }

    /// Keeps the planner, which runs next, from giving work to the members on probation.
    pub(super) fn close_probationers(&mut self) {
        for id in self.incidents.probations.keys() {
            self.draft.workers[self.evidence.indices[id]].is_closed = true;
        }
    }

    /// Starts the probes that are due. Ends a probation that has nothing left to probe with.
    pub(super) fn start_probes(&mut self) {
        for (id, probation) in self.incidents.probations.clone() {
            let member = self.evidence.indices[&id];
            // Clamp the strikes, because a worker of an earlier release may have stored up to
            // eight.
            let wait = FIRST_WAIT * (1 << (probation.strikes.clamp(1, MAX_STRIKES) - 1));
            // The probe waits while most work fails on the present owner of a probe partition,
            // because a failure would then say nothing about this member.
            let mut owners = probation.probes.iter().filter_map(|probe| self.draft.owner(probe));
            // A member at its limit of partitions can take no probe, and that would end its
            // probation below. So it waits if most of its own work fails and balancing would give
            // it more.
            let room = self.draft.rooms()[member];
            // The probe also waits while a trial of the member runs, or the member is overdue with
            // its renewals.
            let is_busy = self.incidents.trials.contains_key(&id)
                || (room == 0 && self.is_failing_below_share(member))
                || owners.any(|owner| owner != member && self.evidence.is_mostly_unhealthy(owner))
                || self.census.members[member].view.is_silent;
            if is_busy || !(probation.has_passed || self.has_elapsed(probation.since, wait)) {
                continue;
            }
            let mut moves = self.probes(member, &probation.probes);
            if !probation.has_passed {
                moves.truncate(1);
            }
            moves.truncate(room);
            if !moves.is_empty() {
                self.start_trial(member, &moves, true);
                continue;
            }
            // No probe is possible, which normally ends the probation. But the member may still be
            // broken. A probe needs an owner with more partitions than the member, and there may be
            // none, because trials fill no worker beyond twice its fair number. Ending the
            // probation would then give the member back all that was rescued, so its own work must
            // recover first. After a miss, though, that work has failed elsewhere too, and shows
            // nothing.
            let is_still_broken =
                self.is_failing_below_share(member) && self.suspect(member).misses == 0;
            if !is_still_broken {
                self.end_probation(member);
            }
        }
    }

    /// Returns the moves that would probe `member`, heaviest partition first.
    ///
    /// A candidate qualifies if it runs without failures, is in no trial, and its owner has at
    /// least two partitions more than `member`. So a worker's only partition is never put at risk.
    fn probes(&self, member: usize, candidates: &PartitionSet) -> Vec<(u16, usize)> {
        let mut counts = self.draft.counts();
        let mut moves = Vec::new();
        for partition in self.draft.heaviest_first(candidates) {
            let Some(owner) = self.draft.owner(partition) else { continue };
            let health = self.evidence.members.get(owner);
            let runs = health.is_some_and(|health| !health.unhealthy.contains(partition));
            let is_on_trial = self
                .incidents
                .trials
                .values()
                .any(|trial| trial.partitions.contains_key(&partition));
            if runs && !is_on_trial && counts[owner] > counts[member] + 1 {
                counts[owner] -= 1;
                counts[member] += 1;
                moves.push((partition, member));
            }
        }
        moves
    }

    /// Stops probing with the `failed` partitions if they are all that fails on a member that
    /// carries over half of its fair share of the load.
    ///
    /// Such a member works, except for these partitions. Probing with them again would keep it on
    /// probation for ever.
    pub(super) fn retire_probes(&mut self, member: usize, failed: &PartitionSet) {
        let health = &self.evidence.members[member];
        if !failed.is_empty()
            && health.unhealthy == *failed
            && self.draft.shortfall(member) < self.draft.fair_share(member) / 2.0
            && let Some(probation) = self.incidents.probations.get_mut(&health.id)
        {
            probation.probes = probation.probes.difference(failed);
        }
    }

    /// Applies the verdict of a probe. A failure is a strike, and restarts the wait. The second
    /// success in a row ends the probation.
    pub(super) fn end_probe(&mut self, member: usize, has_succeeded: bool) {
        let id = self.evidence.members[member].id;
        let Some(probation) = self.incidents.probations.get_mut(&id) else { return };
        if !has_succeeded {
            probation.since = self.now;
            probation.has_passed = false;
            probation.strikes = probation.strikes.min(MAX_STRIKES - 1) + 1;
        } else if probation.has_passed {
            self.end_probation(member);
        } else {
            probation.has_passed = true;
        }
    }

    /// Ends each probation that does lasting harm: the work that has begun to fail on other members
    /// since it started exceeds the work that it keeps away from its own member.
    ///
    /// The concentration of work may be the cause, as when the other workers run out of memory
    /// under the member's share. Giving the work back then loses less, even if the member is still
    /// broken.
    pub(super) fn lift_harmful_probations(&mut self) {
        let mut harmful = Vec::new();
        for (id, probation) in &self.incidents.probations {
            let member = self.evidence.indices[id];
            // Both amounts are in thousandths of the group's work.
            let added = self.failing_except(member).saturating_sub(probation.failing_before);
            let kept_away = 1_000.0 * self.draft.shortfall(member).max(0.0);
            if f64::from(added) > kept_away {
                harmful.push(member);
            }
        }
        if harmful.is_empty() {
            self.incidents.harmful_since = None;
            return;
        }
        // Workers that a trial has overloaded recover by themselves once it is undone. So the harm
        // counts only if it outlasts the longest trial, plus time for the work to restart.
        let since = *self.incidents.harmful_since.get_or_insert(self.now);
        let longest_trial =
            self.incidents.suspects.values().map(|suspect| suspect.trial_length).max();
        if self.has_elapsed(since, 2 * MIN_TRIAL + seconds(longest_trial.unwrap_or(0))) {
            self.incidents.harmful_since = None;
            for member in harmful {
                self.end_probation(member);
            }
        }
    }

    /// Lets the planner give work to the member again, so that it gets its share.
    fn end_probation(&mut self, member: usize) {
        let now = self.now;
        let health = &self.evidence.members[member];
        let Some(probation) = self.incidents.probations.remove(&health.id) else { return };
        let worker = &mut self.draft.workers[member];
        // A member that is overdue with its renewals gets no work, whatever its probation.
        worker.is_closed = self.census.members[member].view.is_silent;
        // The planner gives a new worker its share at once, even in an idle group.
        worker.is_new = true;
        let suspect = self.suspect(member);
        // Keep the member's record of failures alive, with the strikes, as if it had just failed.
        // If it cannot run its full share, the next probation then continues from those strikes.
        suspect.strikes = probation.strikes;
        suspect.failed_at = now;
        suspect.batch = 1;
    }

    /// Returns the thousandths of the group's work that fail on the members other than `member`.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a fraction")]
    fn failing_except(&self, member: usize) -> u16 {
        let others = self.evidence.members.iter().enumerate().filter(|(index, _)| *index != member);
        let failing = others.flat_map(|(_, health)| health.failing.iter());
        (1_000.0 * failing.map(|partition| self.draft.cost(partition)).sum::<f64>()) as u16
    }
}
