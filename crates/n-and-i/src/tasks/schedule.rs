//! Decides which partitions are loaded when, as a pure state machine.
//!
//! A call of the user's load function lists the tasks of a batch of partitions, usually from a
//! database. One bad row fails the whole call, and must not keep the tasks of all other partitions
//! from loading. So the schedule finds the bad partitions by bisection, and loads them separately.
//!
//! A *round* loads every owned partition, normally in one call. An error does not say whether one
//! bad row caused it or the database is down. If the database is down, bisecting would only send it
//! more queries. So a round bisects a failed call only after another call has succeeded:
//!
//! | which call fails | what happens next |
//! |---|---|
//! | the first call of a round | A *probe* loads a single partition, to test whether the database is up. Each round probes a different partition. |
//! | the probe | The round ends, and is retried with backoff. |
//! | a call after a successful one | The two halves of its batch become *suspects*, which are loaded separately until they succeed. |
//!
//! A partition that does not belong to a suspect is *healthy*. Besides the rounds, a `Reloader` or
//! a newly gained partition can *request* an immediate load. Requested loads run between the calls
//! of a round.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use n_and_i_core::Instant;

use crate::run::backoff::Backoff;

/// A round ends after this many failed calls. That is enough to find one bad partition among
/// 16,384: the whole batch fails before the probe and again after it, and then 14 halvings lead to
/// that partition.
const MAX_FAILURES: u32 = 16;
/// A round also ends once its failed calls have taken this long, so that timeouts do not add up.
const MAX_FAILING_TIME: Duration = Duration::from_secs(5);
/// How far each probe advances through the candidate partitions, modulo their number. The stride is
/// a prime, so that the probes eventually visit every partition. It is large, because bad
/// partitions may be neighbours.
const PROBE_STRIDE: usize = 2_654_435_761;
const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// A set of partitions that are loaded in one call.
pub(super) type Batch = BTreeSet<i32>;

/// The state of the periodic loads, and of the search for bad partitions.
pub(super) struct LoadSchedule {
    period: Duration,
    /// When the next round starts. A round sets this to `NEVER` when it begins, and brings it
    /// forward again when it ends.
    due: Instant,
    /// The round that is under way, if any.
    round: Option<Round>,
    /// Disjoint batches that may contain a bad partition, the least recently tried first. Each is
    /// loaded in a call of its own.
    suspects: Vec<Batch>,
    /// Delays the next round while no call succeeds.
    outage_backoff: Backoff,
    /// Delays the next round while only suspects fail.
    suspect_backoff: Backoff,
    /// The position of the last probed partition in the list of candidates from which it was
    /// chosen.
    probe_index: usize,
    /// Whether the latest call succeeded. A requested call that fails after a success is blamed on
    /// its partitions, not on an outage.
    last_call_succeeded: bool,
    /// Whether the latest call served a request. If so, and a round is under way, the next call
    /// belongs to that round, even if more requests are waiting.
    last_call_was_requested: bool,
}

/// One call of the user's load function.
pub(super) struct LoadCall {
    /// Never empty.
    pub(super) partitions: Batch,
    began: Instant,
    /// Whether the call serves a request, instead of being part of a round.
    is_requested: bool,
}

/// The progress of one attempt to load all owned partitions.
#[derive(Default)]
struct Round {
    /// The partitions that this round must still try. A partition is removed when it has loaded, or
    /// when a call for that partition alone has failed while the database is up.
    pending: Batch,
    /// The partitions that `handle_failure` has already returned as failing in this round.
    reported: Batch,
    /// A call has succeeded during this round, so the database is up.
    has_succeeded: bool,
    /// The number of failed calls.
    failures: u32,
    /// The total duration of the failed calls.
    failing_time: Duration,
}

impl LoadSchedule {
    pub(super) fn new(now: Instant, period: Duration) -> Self {
        Self {
            period,
            due: now.saturating_add(period),
            round: None,
            suspects: Vec::new(),
            outage_backoff: Backoff::default(),
            suspect_backoff: Backoff::default(),
            probe_index: 0,
            last_call_succeeded: false,
            last_call_was_requested: false,
        }
    }

    /// Returns when the next scheduled call is due. While a round is under way, it is due
    /// immediately. A request can cause an earlier call.
    pub(super) fn due(&self) -> Instant {
        if self.round.is_some() { Instant::ORIGIN } else { self.due }
    }

    /// Returns the call to make now, if any. Report its result before you poll again.
    ///
    /// `requests` holds the owned partitions that each request waits for, the oldest request first.
    pub(super) fn poll_call(
        &mut self,
        now: Instant,
        owned: &Batch,
        requests: &[&Batch],
    ) -> Option<LoadCall> {
        self.retain(|partition| owned.contains(partition));
        // Requests and the round take turns, so that neither starves the other.
        let is_requests_turn = self.round.is_some() && !self.last_call_was_requested;
        if self.round.is_none() && now >= self.due {
            self.round = Some(Round { pending: owned.clone(), ..Round::default() });
            self.due = NEVER;
        }
        let scheduled =
            if is_requests_turn && !requests.is_empty() { None } else { self.next_in_round(now) };
        let is_requested = scheduled.is_none();
        let partitions = scheduled.or_else(|| self.next_requested(requests))?;
        self.last_call_was_requested = is_requested;
        Some(LoadCall { partitions, began: now, is_requested })
    }

    /// Records a successful call. A requested call postpones the next round only if it covered all
    /// `owned` partitions.
    pub(super) fn handle_success(&mut self, now: Instant, call: &LoadCall, owned: &Batch) {
        if call.partitions == *owned {
            // Everything loads, so forget the suspects and the backoffs.
            *self = Self::new(now, self.period);
        }
        self.last_call_succeeded = true;
        // The loaded partitions are no longer suspects, and are done for this round.
        self.retain(|partition| !call.partitions.contains(partition));
        if let Some(round) = &mut self.round {
            round.has_succeeded = true;
            if round.pending.is_empty() {
                self.end_round(now);
            }
        }
    }

    /// Records a failed call, and returns the partitions for which the caller should report a
    /// failure, in the worker's status and to load balancing.
    ///
    /// A round reports each partition at most once. During a bisection, healthy partitions share
    /// several failed calls with a bad partition, and would otherwise seem to keep failing.
    pub(super) fn handle_failure(&mut self, now: Instant, call: &LoadCall) -> Batch {
        let follows_success = std::mem::take(&mut self.last_call_succeeded);
        let round = match &mut self.round {
            Some(round) if !call.is_requested => round,
            _ => {
                self.retry_requested(now, &call.partitions, follows_success);
                return call.partitions.clone();
            }
        };
        round.failures += 1;
        round.failing_time += now.saturating_duration_since(call.began);
        // Assume an outage if the probe has failed too, or if there is no other partition to probe.
        let is_outage = !round.has_succeeded && (round.failures > 1 || round.pending.len() == 1);
        let failed = if is_outage { &round.pending } else { &call.partitions };
        let unreported = failed - &round.reported;
        round.reported.extend(&unreported);
        if is_outage {
            self.end_round(now);
        } else if round.has_succeeded {
            // A single partition cannot be narrowed down further. It waits for the next round.
            if call.partitions.len() == 1 {
                round.pending.retain(|partition| !call.partitions.contains(partition));
            }
            let is_over = round.pending.is_empty()
                || round.failures >= MAX_FAILURES
                || round.failing_time >= MAX_FAILING_TIME;
            self.bisect(&call.partitions);
            if is_over {
                self.end_round(now);
            }
        }
        unreported
    }

    /// Returns the round's next batch, or ends the round if nothing is left to load.
    ///
    /// If a call has failed in this round and none has succeeded, the batch is a probe. Otherwise
    /// the healthy partitions come first, and then the suspects.
    fn next_in_round(&mut self, now: Instant) -> Option<Batch> {
        let round = self.round.as_ref()?;
        let batch = if round.failures > 0 && !round.has_succeeded {
            self.next_probe()
        } else {
            self.healthy_among(&round.pending).or_else(|| self.largest_suspect(&round.pending))
        };
        if batch.is_none() {
            self.end_round(now);
        }
        batch
    }

    /// Finds the suspect with the most `pending` partitions, and returns those partitions. That
    /// suspect goes first because it holds up the most tasks.
    fn largest_suspect(&self, pending: &Batch) -> Option<Batch> {
        // `max_by_key` returns the last of several equal elements. Reverse the order, so that a tie
        // goes to the suspect that was tried least recently.
        let suspects = self.suspects.iter().rev().map(|suspect| suspect & pending);
        suspects.filter(|batch| !batch.is_empty()).max_by_key(Batch::len)
    }

    /// Picks one partition whose load will show whether the database is up. Suspects are candidates
    /// too, because they may have been repaired while all other partitions have gone bad.
    fn next_probe(&mut self) -> Option<Batch> {
        let round = self.round.as_ref()?;
        // Only one call has failed in this round, so `reported` holds the partitions of that call.
        // If it was a single partition, exclude it: probing it again would show nothing new.
        let has_failed_alone = round.reported.len() == 1;
        let candidates =
            if has_failed_alone { &(&round.pending - &round.reported) } else { &round.pending };
        self.probe_index = (self.probe_index + PROBE_STRIDE).checked_rem(candidates.len())?;
        candidates.iter().nth(self.probe_index).map(|&partition| Batch::from([partition]))
    }

    /// Returns the batch to load for the oldest request.
    ///
    /// If that request waits for any healthy partition, the batch consists of the healthy
    /// partitions that any request waits for. Otherwise this picks a suspect that the oldest
    /// request waits for, and returns those of its partitions that any request waits for.
    fn next_requested(&self, requests: &[&Batch]) -> Option<Batch> {
        let oldest = requests.first()?;
        let wanted: Batch = requests.iter().copied().flatten().copied().collect();
        if self.healthy_among(oldest).is_some() {
            return self.healthy_among(&wanted);
        }
        let suspect = self.suspects.iter().find(|suspect| !suspect.is_disjoint(oldest))?;
        Some(suspect & &wanted)
    }

    /// Brings the next round forward after a requested call has failed, so that the round retries
    /// its partitions.
    fn retry_requested(&mut self, now: Instant, partitions: &Batch, follows_success: bool) {
        // If only suspects have failed, there is nothing to do: their retry is scheduled already.
        let Some(partitions) = self.healthy_among(partitions) else { return };
        // The database worked a moment ago, so one of these partitions is probably bad, for example
        // one that the worker has just gained. Make them a suspect, or they would cause the next
        // load of all other partitions to fail too.
        if follows_success {
            self.suspects.push(partitions);
        }
        // If a round became due during this call, it would retry the failed partitions at once.
        // Clear `due`, so that the round waits for the backoff below. Do that only if the previous
        // call succeeded, because otherwise a stream of failing requests would postpone the round
        // forever.
        if follows_success && self.due <= now {
            self.due = NEVER;
        }
        let delay = self.outage_backoff.next_delay();
        self.start_round_within(now, delay);
    }

    /// Makes each half of a failed batch a suspect.
    fn bisect(&mut self, failed: &Batch) {
        for suspect in &mut self.suspects {
            suspect.retain(|partition| !failed.contains(partition));
        }
        let lower: Batch = failed.iter().copied().take(failed.len() / 2).collect();
        let upper = failed - &lower;
        self.suspects.extend([lower, upper]);
        self.suspects.retain(|suspect| !suspect.is_empty());
    }

    /// Schedules the next round: after the period if all is well, and otherwise after a backoff.
    fn end_round(&mut self, now: Instant) {
        let Some(round) = self.round.take() else { return };
        let delay = if round.failures > 0 && !round.has_succeeded {
            self.outage_backoff.next_delay()
        } else if self.suspects.is_empty() {
            self.outage_backoff = Backoff::default();
            self.suspect_backoff = Backoff::default();
            self.period
        } else {
            self.outage_backoff = Backoff::default();
            self.suspect_backoff.next_delay()
        };
        self.start_round_within(now, delay);
    }

    /// Makes the next round start after at most `delay`, and after at most one period.
    fn start_round_within(&mut self, now: Instant, delay: Duration) {
        self.due = self.due.min(now.saturating_add(delay.min(self.period)));
    }

    /// Returns those of the partitions that are in no suspect, if there are any.
    fn healthy_among(&self, partitions: &Batch) -> Option<Batch> {
        let mut healthy = partitions.clone();
        for suspect in self.suspects.iter().flatten() {
            healthy.remove(suspect);
        }
        if healthy.is_empty() { None } else { Some(healthy) }
    }

    /// Keeps only the partitions for which `keeps` holds, in the suspects and in the round.
    fn retain(&mut self, keeps: impl Fn(&i32) -> bool) {
        for suspect in &mut self.suspects {
            suspect.retain(&keeps);
        }
        self.suspects.retain(|suspect| !suspect.is_empty());
        if let Some(round) = &mut self.round {
            round.pending.retain(&keeps);
        }
    }
}
