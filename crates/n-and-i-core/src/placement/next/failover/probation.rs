//! Keeps work away from a worker that was at fault, and gives it back in steps.

use alloc::vec::Vec;
use core::time::Duration;

use super::evacuation::MIN_TRIAL;
use super::{Failover, seconds};
use crate::partitions::PartitionSet;
use crate::placement::incidents::Probation;

/// The wait before the first probe. It doubles with each further strike.
const FIRST_WAIT: Duration = Duration::from_secs(120);
/// A failed probe costs one partition a few seconds, so probes come at least every 16 minutes.
const MAX_STRIKES_BY_PROBES: u8 = 4;
/// A relapse after the end of a probation may cost a whole share, so the wait grows to about four hours.
const MAX_STRIKES: u8 = 8;
/// How many partitions return before the worker gets its share: one, and then the others.
const PROBES: usize = 5;

impl Failover<'_> {
    /// Starts or prolongs a probation. The `recovered` partitions have failed on the member and run elsewhere.
    pub(super) fn begin_probation(&mut self, member: usize, recovered: &PartitionSet) {
        let new = Probation {
            strikes: self.suspect(member).strikes.min(MAX_STRIKES - 1) + 1,
            failing_before: self.failing_except(member),
            ..Probation::default()
        };
        let id = self.evidence.members[member].id;
        let probation = self.incidents.probations.entry(id).or_insert(new);
        probation.since = self.now;
        probation.has_passed = false;
        // A crash fails idle partitions too, and those would prove nothing.
        let candidates = self.draft.heaviest_first(&probation.probes.union(recovered));
        probation.probes = candidates.into_iter().take(PROBES).collect();
    }

    pub(super) fn close_probationers(&mut self) {
        for id in self.incidents.probations.keys() {
            self.draft.workers[self.evidence.indices[id]].is_closed = true;
        }
    }

    pub(super) fn start_probes(&mut self) {
        for (id, probation) in self.incidents.probations.clone() {
            let member = self.evidence.indices[&id];
            let wait = FIRST_WAIT * (1 << (probation.strikes.clamp(1, MAX_STRIKES) - 1));
            // A probe shows nothing while the work fails on its present owner too.
            let mut owners = probation.probes.iter().filter_map(|it| self.draft.owner(it));
            // A full member can take no probe, so its own work has to show that it has recovered.
            let room = self.draft.rooms()[member];
            let is_busy = self.incidents.trials.contains_key(&id)
                || (room == 0 && self.is_failing_below_share(member))
                || owners.any(|it| it != member && self.evidence.is_mostly_unhealthy(it))
                || self.census.members[member].view.is_silent;
            if is_busy || !(probation.has_passed || self.has_elapsed(probation.since, wait)) {
                continue;
            }
            let mut moves = self.probes(member, &probation.probes);
            if !probation.has_passed {
                moves.truncate(1);
            }
            moves.truncate(room);
            if moves.is_empty() {
                self.end_probation(member);
            } else {
                self.start_trial(member, &moves, true);
            }
        }
    }

    /// Returns the moves of those `candidates` that run on a member with at least two partitions more. So a singleton
    /// is never put at risk.
    fn probes(&self, member: usize, candidates: &PartitionSet) -> Vec<(u16, usize)> {
        let (mut counts, mut moves) = (self.draft.counts(), Vec::new());
        for partition in self.draft.heaviest_first(candidates) {
            let Some(owner) = self.draft.owner(partition) else { continue };
            let health = self.evidence.members.get(owner);
            let runs = health.is_some_and(|it| !it.unhealthy.contains(partition));
            let is_on_trial =
                self.incidents.trials.values().any(|it| it.partitions.contains_key(&partition));
            if runs && !is_on_trial && counts[owner] > counts[member] + 1 {
                counts[owner] -= 1;
                counts[member] += 1;
                moves.push((partition, member));
            }
        }
        moves
    }

    /// Stops probing with the `failed` partitions if they are all that fails on a member with much other work.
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

    pub(super) fn end_probe(&mut self, member: usize, has_succeeded: bool) {
        let id = self.evidence.members[member].id;
        let Some(probation) = self.incidents.probations.get_mut(&id) else { return };
        if !has_succeeded {
            probation.since = self.now;
            probation.has_passed = false;
            probation.strikes += u8::from(probation.strikes < MAX_STRIKES_BY_PROBES);
        } else if core::mem::replace(&mut probation.has_passed, true) {
            self.end_probation(member);
        }
    }

    /// Ends the probations if more work has begun to fail elsewhere than they keep away from the suspects. The
    /// concentration of work may be the cause, as when each worker has room for only so many partitions.
    pub(super) fn lift_harmful_probations(&mut self) {
        let harmful = self.incidents.probations.iter().filter_map(|(id, probation)| {
            let member = self.evidence.indices[id];
            let added = self.failing_except(member).saturating_sub(probation.failing_before);
            (f64::from(added) > 1_000.0 * self.draft.shortfall(member).max(0.0)).then_some(member)
        });
        let harmful: Vec<_> = harmful.collect();
        if harmful.is_empty() {
            self.incidents.harmful_since = None;
            return;
        }
        // Workers that a trial has overloaded recover by themselves once it is undone.
        let since = *self.incidents.harmful_since.get_or_insert(self.now);
        let longest_trial = self.incidents.suspects.values().map(|it| it.trial_length).max();
        if self.has_elapsed(since, 2 * MIN_TRIAL + seconds(longest_trial.unwrap_or(0))) {
            self.incidents.harmful_since = None;
            for member in harmful {
                self.end_probation(member);
            }
        }
    }

    fn end_probation(&mut self, member: usize) {
        let (now, health) = (self.now, &self.evidence.members[member]);
        let Some(probation) = self.incidents.probations.remove(&health.id) else { return };
        let worker = &mut self.draft.workers[member];
        worker.is_closed = self.census.members[member].view.is_silent;
        worker.is_new = true;
        let suspect = self.suspect(member);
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
