//! Moves failing work away from a worker, in growing batches for as long as that helps.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Failover, seconds, whole_seconds};
use crate::partitions::PartitionSet;
use crate::placement::incidents::Suspect;
use crate::placement::periods::elapsed;
use crate::worker_id::WorkerId;

/// Long enough for three quick failures and their report. Restart delays do not depend on the interval.
pub(super) const MIN_TRIAL: Duration = Duration::from_secs(15);
const MAX_TRIAL: Duration = Duration::from_secs(1_920);
/// The factor by which the batch grows after a successful trial.
const GROWTH: u16 = 8;
/// A failed trial is undone, so waiting is no worse than sharing by count.
const MAX_BACKOFF: Duration = Duration::from_secs(3_840);
/// Unless an earlier trial has put all work on a worker that only seemed healthy, because it fails slowly.
const MAX_BACKOFF_IF_STRANDED: Duration = Duration::from_secs(240);
/// Workers recover from a shared outage up to a restart delay apart. The first must not get everything.
const AFTER_OUTAGE: Duration = Duration::from_secs(120);
/// How long the plan remembers a worker whose work no longer fails.
const MEMORY: Duration = Duration::from_secs(3_600);

impl Failover<'_> {
    pub(super) fn suspect(&mut self, member: usize) -> &mut Suspect {
        let new = Suspect { trial_length: whole_seconds(MIN_TRIAL), ..Suspect::default() };
        self.incidents.suspects.entry(self.evidence.members[member].id).or_insert(new)
    }

    /// Opens a record for each member with failures. What its trials have shown holds until conditions change.
    pub(super) fn track_suspects(&mut self) {
        let now = self.now;
        // Before the first trial, the other workers get time to report the same failure.
        let first_wait = whole_seconds((2 * self.periods.interval).max(Duration::from_secs(2)));
        let has_newcomer = self.draft.has_newcomer || self.draft.has_new_worker();
        for member in 0..self.evidence.members.len() {
            let health = &self.evidence.members[member];
            let (id, failing) = (health.id, health.failing.len());
            let trial = self.incidents.trials.get(&id).map(|it| it.is_probe);
            if health.unhealthy.is_empty() && trial.is_none() {
                continue;
            }
            let length = health.onset.min(MAX_TRIAL) * 5 / 2 + self.periods.interval;
            let length = whole_seconds(length.clamp(MIN_TRIAL, MAX_TRIAL));
            let suspect = self.suspect(member);
            // Work that returns from a trial needs as long as the trial to be reported again.
            let had_recovered = elapsed(suspect.failed_at, now)
                > seconds(suspect.trial_length).max(AFTER_OUTAGE) + MIN_TRIAL;
            let has_spread = failing > 2 * u32::from(suspect.failing);
            let starts_over = match trial {
                None => had_recovered || has_newcomer || (has_spread && suspect.misses > 0),
                // The long trial of a slow failure must not hold up a worker that has broken since.
                Some(is_probe) => !is_probe && has_spread && 2 * length < suspect.trial_length,
            };
            if starts_over {
                let strikes = suspect.strikes;
                *suspect = Suspect { since: now, wait: first_wait, strikes, ..Suspect::default() };
            }
            suspect.trial_length = suspect.trial_length.max(length);
            suspect.failed_at = now;
            if starts_over {
                self.incidents.trials.remove(&id);
            }
        }
        let probations = &self.incidents.probations;
        let is_recent = |suspect: &Suspect| elapsed(suspect.failed_at, now) < MEMORY;
        self.incidents.suspects.retain(|id, it| is_recent(it) || probations.contains_key(id));
    }

    pub(super) fn start_evacuations(&mut self) {
        for member in 0..self.evidence.members.len() {
            let health = &self.evidence.members[member];
            if !health.needs_help() || self.incidents.trials.contains_key(&health.id) {
                continue;
            }
            let (mut targets, rooms) = (self.evidence.healthier_than(member), self.draft.rooms());
            let has_healthier = !targets.is_empty();
            targets.retain(|&target| rooms[target] > 0);
            let Suspect { since, wait, misses, .. } = *self.suspect(member);
            // A worker gets no more work until a trial has shown that it is not at fault. Full workers can run no trial,
            // but balancing could still exchange their busiest work for failing work.
            let may_be_at_fault =
                !targets.is_empty() || (has_healthier && self.is_failing_below_share(member));
            self.draft.workers[member].is_closed |= may_be_at_fault && misses == 0;
            if targets.is_empty() {
                self.postpone(member, AFTER_OUTAGE);
                continue;
            }
            let longest =
                if self.is_stranded(member) { MAX_BACKOFF_IF_STRANDED } else { MAX_BACKOFF };
            if self.has_elapsed(since, seconds(wait).min(longest)) {
                self.evacuate(member, targets);
            }
        }
    }

    /// Returns whether the member has all partitions, all of them fail, and another member has lost work by a trial.
    fn is_stranded(&self, member: usize) -> bool {
        let (health, incidents) = (&self.evidence.members[member], &self.incidents);
        let has_lost_work = |(id, suspect): (&WorkerId, &Suspect)| {
            *id != health.id && (suspect.strikes > 0 || incidents.probations.contains_key(id))
        };
        health.failing.len() == self.census.view.terms.partitions
            && incidents.suspects.iter().any(has_lost_work)
    }

    fn evacuate(&mut self, member: usize, mut targets: Vec<usize>) {
        let mut failing = self.draft.heaviest_first(&self.evidence.members[member].failing);
        let suspect = self.suspect(member);
        suspect.failing = u16::try_from(failing.len()).unwrap_or(u16::MAX);
        let (batch, misses) = (usize::from(suspect.batch), usize::from(suspect.misses));
        // The partition or the target may have caused a miss, so the next trial takes others.
        let turn = misses % failing.len();
        failing.rotate_left(turn);
        failing.truncate(batch.max(1));
        self.draft.sort_by_preference(&mut targets);
        if batch <= 1 {
            targets = [targets[misses % targets.len()]].into();
        }
        let moves = self.draft.distribute(&failing, &targets);
        self.start_trial(member, &moves, false);
    }

    /// Applies the verdict of a trial, in which the `recovered` partitions have run elsewhere.
    pub(super) fn end_evacuation(
        &mut self,
        member: usize,
        has_succeeded: bool,
        recovered: &PartitionSet,
    ) {
        let suspect = self.suspect(member);
        if has_succeeded {
            suspect.batch = suspect.batch.max(1).saturating_mul(GROWTH);
            self.begin_probation(member, recovered);
            // Work that recovers on another worker does not fail because it is concentrated.
            self.incidents.harmful_since = None;
        } else {
            // A trial may take a healthy worker down for its length, so the backoff is a multiple of that.
            let backoff = seconds(suspect.trial_length)
                .saturating_mul(4_u32.saturating_pow(suspect.misses.into()));
            suspect.batch = 1;
            // The count keeps changing, because it also selects the next partition and target.
            suspect.misses = suspect.misses.checked_add(1).unwrap_or(u8::MAX / 2);
            self.postpone(member, backoff.min(MAX_BACKOFF));
        }
    }

    /// Gives a member time to recover after a partition on trial has failed on it, and perhaps its other work too.
    pub(super) fn excuse(&mut self, member: usize, partition: u16) {
        let failing = &mut self.evidence.members[member].failing;
        *failing = failing.difference(&[partition].into_iter().collect());
        self.postpone(member, 2 * MIN_TRIAL);
    }

    /// Keeps the member's next trial from starting within `wait`.
    fn postpone(&mut self, member: usize, wait: Duration) {
        let now = self.now;
        let suspect = self.suspect(member);
        if seconds(suspect.wait).saturating_sub(elapsed(suspect.since, now)) < wait {
            suspect.since = now;
            suspect.wait = whole_seconds(wait);
        }
    }
}
