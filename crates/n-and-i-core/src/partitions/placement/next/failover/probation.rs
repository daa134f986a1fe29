//! Keeps work away from a worker that was at fault, and gives it back in steps.
//!
//! A worker without work reports no failures, so the only way to find out whether it has been
//! repaired is to give it some work, which is called a *probe*. After a wait, the worker gets one
//! partition, then four more, and finally its full share of the load. If a probe fails, or the
//! worker fails again right after its probation, it gets a *strike*, which doubles the wait.
//!
//! During the probation, the other workers carry this worker's share, which may exceed their
//! capacity. So the wait has an upper limit, and a probation is lifted if it seems to make the
//! other workers fail.

use alloc::vec::Vec;
use core::time::Duration;

use super::evacuation::MIN_TRIAL;
use super::{Failover, seconds};
use crate::partitions::PartitionSet;
use crate::partitions::placement::incidents::Probation;

/// The wait before the first probe. It doubles with each further strike.
const FIRST_WAIT: Duration = Duration::from_secs(120);
/// The maximum number of strikes. A probation begins with one strike, and each further one doubles
/// the wait, so the longest wait is 16 minutes.
const MAX_STRIKES: u8 = 4;
/// How many partitions a worker on probation is tested with before it gets its full share. One of
/// them is sent first, and the others follow together.
const PROBES: usize = 5;

impl Failover<'_> {
    /// Puts the member on probation, or prolongs its probation. `recovered` contains the partitions
    /// that failed on the member, and now run on other workers.
    pub(super) fn begin_probation(&mut self, member: usize, recovered: &PartitionSet) {
        // A worker can pass its probes and then fail again under its full share, for example
        // because it lacks memory. In that case, its `SuspectRecord` still holds the strikes from
        // the last probation. Continue from that count, so that the worker waits longer after each
        // relapse. If the worker really recovered in between, its record has been reset, and has no
        // strikes.
        let new = Probation {
            strikes: self.suspect(member).strikes.min(MAX_STRIKES - 1) + 1,
            failing_before: self.failing_except(member),
            ..Probation::default()
        };
        let id = self.evidence.members[member].id;
        let probation = self.incidents.probations.entry(id).or_insert(new);
        probation.since = self.now;
        probation.has_passed = false;
        // Keep the heaviest partitions as probes. `recovered` may include idle partitions, because
        // a crash makes those fail too, but an idle probe would succeed even on a worker that is
        // still broken.
        let candidates = self.draft.heaviest_first(&probation.probes.union(recovered));
        probation.probes = candidates.into_iter().take(PROBES).collect();
    }

    /// Keeps the planner, which runs next, from giving work to the members on probation.
    pub(super) fn close_probationers(&mut self) {
        for id in self.incidents.probations.keys() {
            self.draft.workers[self.evidence.indices[id]].is_closed = true;
        }
    }

    /// Starts the probes that are due. If a member has no partition left that could serve as a
    /// probe, this normally ends its probation.
    pub(super) fn start_probes(&mut self) {
        for (id, probation) in self.incidents.probations.clone() {
            let member = self.evidence.indices[&id];
            // Clamp the strikes, because a stored plan may hold more than `MAX_STRIKES`.
            let wait = FIRST_WAIT * (1 << (probation.strikes.clamp(1, MAX_STRIKES) - 1));
            // Postpone the probe if a partition that is used for probing is now on another worker,
            // and most of that worker's work fails. A failed probe would then not show that this
            // member is at fault.
            let mut owners = probation.probes.iter().filter_map(|probe| self.draft.owner(probe));
            // A member that is at its limit of partitions cannot take a probe, which would cause
            // the code below to end its probation. So postpone the probe instead if most of the
            // member's own work fails, and balancing would give it more.
            let room = self.draft.rooms()[member];
            // Also postpone the probe while the member has a trial running, or is overdue with its
            // renewals.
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
            // broken. A probe must come from an owner that has more partitions than the member, and
            // there may be no such owner, because trials fill no worker beyond twice its fair
            // count. Ending the probation would then return all the rescued work to a broken
            // member. So wait until the work that the member still has recovers.
            //
            // The exception is a member whose work has also failed on another worker
            // (`misses > 0`). The failures of that work do not show that the member is broken.
            let is_still_broken =
                self.is_failing_below_share(member) && self.suspect(member).misses == 0;
            if !is_still_broken {
                self.end_probation(member);
            }
        }
    }

    /// Returns the moves that would probe `member`, heaviest partition first.
    ///
    /// A candidate partition qualifies if it is running without failures, is not part of any trial,
    /// and has an owner with at least two more partitions than `member`. The last condition ensures
    /// that a worker's only partition is never put at risk.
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

    /// Stops using the `failed` partitions as probes if the member is otherwise healthy, meaning
    /// that no other partition fails on it, and it carries more than half of its fair share of the
    /// load.
    ///
    /// Such a member works, except with these particular partitions. Probing with them again would
    /// keep it on probation for ever.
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

    /// Applies the result of a probe. A failure adds a strike and restarts the wait for the next
    /// probe. Two successes in a row end the probation.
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

    /// Ends each probation that keeps doing more harm than good.
    ///
    /// A probation is harmful if the work that has begun to fail on other members since it started
    /// exceeds the work that it keeps away from the member on probation. The extra work may be what
    /// makes the others fail, for example if they run out of memory. In that case less work is lost
    /// by giving it back, even if the member is still broken.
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
        // A trial can overload workers too, but they recover by themselves once it is undone. So
        // lift the probation only if the harm lasts longer than the longest trial, plus some time
        // for the work to restart.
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
        // A member that is overdue with its renewals stays closed to further work, even after its
        // probation.
        worker.is_closed = self.census.members[member].view.is_silent;
        // Mark the worker as new, because the planner gives a new worker its share at once, even in
        // an idle group.
        worker.is_new = true;
        let suspect = self.suspect(member);
        // Save the strikes in the member's `SuspectRecord`, and keep that record from expiring by
        // treating the member as if it had just failed. If the member then fails under its full
        // share, its next probation continues from these strikes.
        suspect.strikes = probation.strikes;
        suspect.failed_at = now;
        suspect.batch = 1;
    }

    /// Returns how much of the group's work, in thousandths, is failing on members other than
    /// `member`.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a fraction")]
    fn failing_except(&self, member: usize) -> u16 {
        let others = self.evidence.members.iter().enumerate().filter(|(index, _)| *index != member);
        let failing = others.flat_map(|(_, health)| health.failing.iter());
        (1_000.0 * failing.map(|partition| self.draft.cost(partition)).sum::<f64>()) as u16
    }
}
