//! Moves failing work away from a worker, in growing batches for as long as that helps.
//!
//! The failure may travel with the work, as with an input that crashes its program. So each batch
//! moves as a trial, which is undone if the work fails again. The first trial risks one partition,
//! and only a success allows a larger batch. After a miss the batch is one partition again, with a
//! backoff.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Failover, seconds, whole_seconds};
use crate::partitions::PartitionSet;
use crate::placement::incidents::SuspectRecord;
use crate::placement::periods::elapsed;

/// The shortest trial. It is long enough for work that fails at once to fail three times on its
/// target, and so be reported. It is a fixed time, because restart delays do not depend on the
/// group's interval.
pub(super) const MIN_TRIAL: Duration = Duration::from_secs(15);
/// The longest trial, however slowly the work fails.
const MAX_TRIAL: Duration = Duration::from_secs(1_920);
/// The factor by which the batch grows after a successful trial.
const GROWTH: u16 = 8;
/// The longest wait for the next trial after a miss. Meanwhile the failing work stays with the
/// worker that it was on.
const MAX_BACKOFF: Duration = Duration::from_secs(3_840);
/// The longest wait for the next trial of a member that [is stranded](Failover::is_stranded).
const MAX_BACKOFF_IF_STRANDED: Duration = Duration::from_secs(240);
/// Workers recover from a shared outage up to a restart delay apart. For this long, a difference
/// between them is no reason for a trial.
const AFTER_OUTAGE: Duration = Duration::from_secs(120);

impl Failover<'_> {
    /// Returns the member's record as a suspect, and opens one if there is none.
    pub(super) fn suspect(&mut self, member: usize) -> &mut SuspectRecord {
        let new =
            SuspectRecord { trial_length: whole_seconds(MIN_TRIAL), ..SuspectRecord::default() };
        self.incidents.suspects.entry(self.evidence.members[member].id).or_insert(new)
    }

    /// Keeps a record for each member with failures, and drops the records of recovered members.
    ///
    /// A record holds what the member's trials have shown. It starts over when that is outdated.
    pub(super) fn track_suspects(&mut self) {
        let now = self.now;
        // Before the first trial, the other workers get time to report the same failure.
        let first_wait = whole_seconds((2 * self.periods.interval).max(Duration::from_secs(2)));
        let has_newcomer = self.draft.has_newcomer || self.draft.has_new_worker();
        for member in 0..self.evidence.members.len() {
            let health = &self.evidence.members[member];
            let id = health.id;
            let failing = health.failing.len();
            // `None` if no trial of this member runs. Otherwise whether that trial is a probe.
            let is_probe = self.incidents.trials.get(&id).map(|trial| trial.is_probe);
            // `unhealthy` has the failing partitions, and those that run again but have not yet
            // recovered.
            if health.unhealthy.is_empty() && is_probe.is_none() {
                continue;
            }
            // The onset is the time from the first failure to the third, and so spans two failed
            // runs. On its target, the work is reported after three failed runs, which take about
            // 3/2 of the onset. The trial must outlast that. The rest of its length, one more onset
            // and an interval, is a safety margin.
            let length = health.onset.min(MAX_TRIAL) * 5 / 2 + self.periods.interval;
            let length = whole_seconds(length.clamp(MIN_TRIAL, MAX_TRIAL));
            let suspect = self.suspect(member);
            // Over twice as many partitions fail as when the latest trial began, which suggests a
            // new fault.
            let has_spread = failing > 2 * u32::from(suspect.failing);
            let starts_over = match is_probe {
                // No trial runs. A backoff must not delay the answer to a new fault, or keep the
                // work from a new worker on which it has not been tried.
                None => {
                    has_recovered(suspect, now)
                        || has_newcomer
                        || (has_spread && suspect.misses > 0)
                }
                // Failing work is on trial elsewhere. If that trial is long because its work fails
                // slowly, and the worker has since broken in a way that shows quickly, give the
                // trial up. It would delay the rescue of the other work.
                Some(false) => has_spread && 2 * length < suspect.trial_length,
                // A probe runs. Its failure counts against the probation instead.
                Some(true) => false,
            };
            if starts_over {
                *suspect =
                    SuspectRecord { since: now, wait: first_wait, ..SuspectRecord::default() };
            }
            suspect.trial_length = suspect.trial_length.max(length);
            suspect.failed_at = now;
            if starts_over {
                self.incidents.trials.remove(&id);
            }
        }
        // A member on probation may have no work that could fail, but its probes need the record's
        // trial length.
        let probations = &self.incidents.probations;
        self.incidents
            .suspects
            .retain(|id, suspect| !has_recovered(suspect, now) || probations.contains_key(id));
    }

    /// Closes the members whose work fails and that may be at fault. Starts a trial for a failing
    /// member once its wait is over, if a healthier member has room for the work.
    pub(super) fn start_evacuations(&mut self) {
        for member in 0..self.evidence.members.len() {
            if !self.evidence.members[member].needs_help() {
                continue;
            }
            let mut targets = self.evidence.healthier_than(member);
            let has_healthier = !targets.is_empty();
            let rooms = self.draft.bounded_rooms();
            targets.retain(|&target| rooms[target] > 0);
            let SuspectRecord { since, wait, misses, .. } = *self.suspect(member);
            // Failing work records little load, so balancing would send more. The member is closed
            // until a miss has shown that it is not at fault.
            //
            // If the healthier members have no room, no trial can start. But balancing could still
            // hand the member a heavy, healthy partition in exchange for light ones, and that work
            // would then fail too. So the member is also closed if most of its work fails and it
            // has less than its fair share of the load.
            let may_be_at_fault =
                !targets.is_empty() || (has_healthier && self.is_failing_below_share(member));
            if may_be_at_fault && misses == 0 {
                self.draft.workers[member].is_closed = true;
            }
            // A member has one trial at a time. This check comes after the closing, because the
            // partitions of a departed worker are placed even during a trial, and an open member
            // would get its share of them.
            if self.incidents.trials.contains_key(&self.evidence.members[member].id) {
                continue;
            }
            // There is no healthier member, as in a shared outage, or none has room. Each plan
            // renews the wait below, so it counts from when a target appears.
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

    /// Returns whether all of the group's work fails on the member, and so slowly that the shortest
    /// trial could miss it. That is so if the *onset*, from the first failure to the third, is over
    /// half of that trial. The member's backoff is then kept short.
    ///
    /// The member may then have got the work by a trial that only seemed to succeed, and the
    /// previous owner may recover at any time. Frequent trials cost nothing here, because no work
    /// runs.
    ///
    /// Trials fill no worker beyond twice its fair number of partitions. So they can give it all
    /// partitions only in a group with one partition, or with two workers.
    fn is_stranded(&self, member: usize) -> bool {
        let health = &self.evidence.members[member];
        health.failing.len() == self.census.view.terms.partitions && health.onset > MIN_TRIAL / 2
    }

    /// Starts the trial of the member's next batch, heaviest partitions first.
    fn evacuate(&mut self, member: usize, mut targets: Vec<usize>) {
        let mut failing = self.draft.heaviest_first(&self.evidence.members[member].failing);
        let suspect = self.suspect(member);
        suspect.failing = u16::try_from(failing.len()).unwrap_or(u16::MAX);
        let batch = usize::from(suspect.batch);
        let misses = usize::from(suspect.misses);
        // The partition or the target may have caused a miss, so each miss moves on to the next
        // partition and, for a batch of one, to the next target.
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

    /// Applies the verdict of a trial that moved failing work away from the member. After a
    /// success, the member is on probation and its next batch is larger. After a miss, it backs
    /// off. `recovered` has the partitions that have run on their targets.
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
            // Probations are lifted once the other workers have seemed to fail under the extra work
            // for some time. `harmful_since` measures that time, for the whole group. This work has
            // recovered on another worker, which speaks against an overload, so start over.
            self.incidents.harmful_since = None;
        } else {
            // Work that crashes its program may take a healthy target down for the length of a
            // trial. So the backoff starts at that length, and quadruples with each miss.
            let backoff = seconds(suspect.trial_length)
                .saturating_mul(4_u32.saturating_pow(suspect.misses.into()));
            suspect.batch = 1;
            // The count also selects the next partition and target. If it stuck at its maximum,
            // every further trial would repeat the same miss. So it drops to half of that, which
            // still gives the longest backoff.
            suspect.misses = suspect.misses.checked_add(1).unwrap_or(u8::MAX / 2);
            self.postpone(member, backoff.min(MAX_BACKOFF));
        }
    }

    /// Keeps `member`, the target of a trial, from being blamed because the trial's `partition` has
    /// failed on it.
    ///
    /// The partition may have taken the target's other work down, as by crashing their program.
    /// That work gets time to restart before the target starts a trial of its own.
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

/// Returns whether the suspect's fault is over, so that its next failure is a new incident.
///
/// A short pause in the reports does not show that. Work that returns from a trial or after a
/// probation needs as long as a trial to be reported again. So the pause must outlast both the
/// suspect's trial length and [`AFTER_OUTAGE`], with [`MIN_TRIAL`] as a margin.
fn has_recovered(suspect: &SuspectRecord, now: u64) -> bool {
    elapsed(suspect.failed_at, now) > seconds(suspect.trial_length).max(AFTER_OUTAGE) + MIN_TRIAL
}
