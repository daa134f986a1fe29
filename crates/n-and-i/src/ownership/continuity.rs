//! Proves that no other worker has owned a partition since some time, even across an expired lease.
//!
//! A worker needs this proof before it saves in-memory state whose lease has expired. The save
//! could otherwise overwrite another owner's data.
//!
//! After its lease has expired, a worker may get the same partitions back. The new fencing token
//! does not tell whether they had another owner in between, but the revision of the worker's record
//! in the registry does. The registry raises it with every grant and every release. To give a
//! silent worker's partitions to others, it evicts the worker, which deletes the record. A new
//! record has a higher revision, apart from the cases that `as_proof` rules out. So if era and
//! revision are what they were before the outage, the record has kept its partitions throughout,
//! and nobody else was granted any.
//!
//! Any answer that does not show this counts as a *break*, before which any partition may have had
//! another owner. The exception is the partitions that a live lease covers just then, because that
//! lease has kept other workers out.
//!
//! The proof makes one assumption: a request that was answered is not executed again more than a
//! whole lease later. Otherwise a replay of the request with which the worker joined could rebuild
//! an equal record after an eviction.

use std::collections::VecDeque;
use std::time::Duration;

use n_and_i_core::Instant;
use n_and_i_core::partitions::{Answer, Era};

/// A new record's revision starts no lower than the number of the request that creates it, or than
/// this limit if that is less. It must equal the limit that the registries apply.
const MAX_INITIAL_REVISION: u64 = 500_000_000;
/// How long a request without an answer is assumed to be able to reach the registry. By default,
/// TCP on Linux gives up resending after about 15 minutes.
const MAX_REQUEST_DELAY: Duration = Duration::from_secs(16 * 60);

/// What the registry's answers have proved about past ownership.
#[derive(Default)]
pub(crate) struct Continuity {
    /// `None` if the era is unknown, or the registry could lose writes without starting a new one.
    /// No revision counts as proof then.
    era: Option<Era>,
    /// The revision in the latest renewal. `None` if a new record could reach the same revision, so
    /// that seeing it again would prove nothing.
    revision: Option<u64>,
    /// The number of the request that was answered last.
    latest_answered: u64,
    /// One entry for each gap in the answered numbers whose requests may still arrive, the oldest
    /// first.
    unanswered: VecDeque<Unanswered>,
    /// `None` until an answer has counted as a break, which the first renewal does. Nothing can be
    /// proved while it is `None`. It stays so with pairs and the legacy protocol, whose answers
    /// never come here.
    latest_break: Option<Instant>,
    /// The partitions that a live lease covered at the latest break, and which that break therefore
    /// spared, in the lease's ascending order. Each has the time of the last break that did affect it.
    carried: Vec<(i32, Instant)>,
}

/// Requests that may still be on their way.
#[derive(Clone, Copy)]
struct Unanswered {
    /// The number of the first of these requests.
    lowest_number: u64,
    /// When none of them can arrive any more.
    until: Instant,
}

impl Continuity {
    /// Returns whether the answers so far show that no other worker has owned the partition after
    /// `time`. That is proof only for a partition on which the worker has a live lease. Any other
    /// may belong to another worker by now.
    pub(crate) fn is_unbroken_since(&self, partition: i32, time: Instant) -> bool {
        self.owned_since(partition).is_some_and(|since| since < time)
    }

    /// Returns the time of the partition's latest break, since which no other worker can have owned
    /// it. `None` if nothing is known yet.
    fn owned_since(&self, partition: i32) -> Option<Instant> {
        match self.carried.binary_search_by_key(&partition, |&(carried, _)| carried) {
            Ok(index) => Some(self.carried[index].1),
            Err(_) => self.latest_break,
        }
    }

    /// Handles the answer to request `number`, before the worker acts on it. `leased` are the
    /// partitions of the lease that is live now.
    pub(crate) fn handle_answer(
        &mut self,
        now: Instant,
        number: u64,
        answer: &Answer,
        leased: &[i32],
    ) {
        self.track_unanswered(now, number);
        let is_unbroken = match answer {
            Answer::Renewed(renewed) => {
                let is_same = self.revision == Some(renewed.revision);
                self.revision = self.as_proof(renewed.revision, number);
                is_same && self.revision.is_some()
            }
            // The registry has ignored an outdated request, which says nothing about the record.
            Answer::Stale => true,
            // After a long outage, the worker first probes its link with a request that names no
            // era. If the era is still the same, the next renewal tells about the record.
            Answer::NewEra { era, is_sure: true, .. } if self.era == Some(*era) => true,
            other => {
                self.enter_era(other);
                false
            }
        };
        if !is_unbroken {
            self.record_break(now, leased);
        }
    }

    /// Records that other workers may have owned any partition outside `leased` until now.
    pub(crate) fn record_break(&mut self, now: Instant, leased: &[i32]) {
        // A large rebalance releases its partitions in hundreds of requests, each of which is a
        // break under the same lease. Rebuilding an equal list for each would take quadratic time.
        if !self.carried.iter().map(|(partition, _)| partition).eq(leased) {
            let carry = |&partition| Some((partition, self.owned_since(partition)?));
            self.carried = leased.iter().filter_map(carry).collect();
        }
        self.latest_break = Some(now);
    }

    /// Handles an answer that is no renewal, after which no earlier revision is proof. The era
    /// becomes unknown, unless the answer is `NewEra` from a registry that detects its own data
    /// loss (`is_sure`).
    fn enter_era(&mut self, answer: &Answer) {
        let era = match answer {
            Answer::NewEra { era, is_sure: true, .. } => Some(*era),
            _ => None,
        };
        self.era = era;
        self.revision = None;
    }

    /// Returns the revision if seeing it again would prove that the worker's record has survived.
    /// `number` is that of the request just answered.
    ///
    /// It proves nothing if the era is unknown, or if a new record could reach the same revision
    /// after an eviction. A new record's revision starts no lower than the number of the request
    /// that creates it, and the grant of the partitions adds one. That request could be any that
    /// may still arrive: an unanswered one, or else the next. So a revision is out of a new
    /// record's reach if it is at most the lowest of their numbers.
    fn as_proof(&self, revision: u64, number: u64) -> Option<u64> {
        let lowest_number = match self.unanswered.front() {
            Some(unanswered) => unanswered.lowest_number,
            None => number.saturating_add(1),
        };
        let is_out_of_reach = revision <= lowest_number.min(MAX_INITIAL_REVISION);
        if self.era.is_some() && is_out_of_reach { Some(revision) } else { None }
    }

    /// Records that the requests between the previous answer and this one are unanswered, and
    /// forgets those that can no longer arrive.
    fn track_unanswered(&mut self, now: Instant, number: u64) {
        while self.unanswered.front().is_some_and(|oldest| now >= oldest.until) {
            self.unanswered.pop_front();
        }
        let expected = self.latest_answered.saturating_add(1);
        // Requests before the first answer name no era. The registry only tells their sender the
        // current one, so they cannot create a record, and need no tracking.
        if number > expected && self.latest_answered > 0 {
            let until = now.saturating_add(MAX_REQUEST_DELAY);
            self.unanswered.push_back(Unanswered { lowest_number: expected, until });
        }
        self.latest_answered = number;
    }
}

#[cfg(test)]
mod tests {
    use n_and_i_core::ServerTime;
    use n_and_i_core::partitions::Renewed;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_elapsed(Duration::from_secs(seconds))
    }

    fn new_era(by: u64, is_sure: bool) -> Answer {
        Answer::NewEra { era: Era { by, at: ServerTime::from_micros(1) }, number: 1, is_sure }
    }

    fn renewed(revision: u64) -> Answer {
        let mut renewed = Renewed::default();
        renewed.revision = revision;
        Answer::Renewed(renewed)
    }

    /// Returns the latest break of partition 0 after these answers. Request `n` is answered in
    /// second `n`, and the worker has no live lease then.
    fn owned_since(answers: &[(u64, Answer)]) -> Instant {
        let mut continuity = Continuity::default();
        for (number, answer) in answers {
            continuity.handle_answer(at(*number), *number, answer, &[]);
        }
        continuity.owned_since(0).unwrap()
    }

    #[test]
    fn ownership_is_continuous_across_an_outage_only_if_epoch_and_revision_are_unchanged() {
        let after = |is_sure, rest: &[(u64, Answer)]| {
            let before = [(1, new_era(1, is_sure)), (2, renewed(3))];
            owned_since(&[&before, rest].concat())
        };
        assert_eq!(after(true, &[(20, renewed(3))]), at(2));
        assert_eq!(after(true, &[(20, renewed(21))]), at(20));
        assert_eq!(after(true, &[(19, new_era(2, true)), (20, renewed(3))]), at(20));
        assert_eq!(after(true, &[(19, new_era(1, true)), (20, renewed(3))]), at(2));
        assert_eq!(after(false, &[(20, renewed(3))]), at(20));
    }

    #[test]
    fn a_revision_that_a_delayed_request_could_repeat_does_not_prove_continuity() {
        // Request 2 may arrive after an eviction, and start a record that reaches revision 4.
        let answers = [(1, new_era(1, true)), (3, renewed(4)), (20, renewed(4))];
        assert_eq!(owned_since(&answers), at(20));
    }

    #[test]
    fn partitions_under_a_live_lease_stay_continuously_owned_when_the_revision_changes() {
        let mut continuity = Continuity::default();
        continuity.handle_answer(at(1), 1, &new_era(1, true), &[]);
        continuity.handle_answer(at(2), 2, &renewed(3), &[]);
        continuity.handle_answer(at(3), 3, &renewed(4), &[0]);
        assert_eq!(
            [continuity.owned_since(0), continuity.owned_since(1)],
            [Some(at(2)), Some(at(3))]
        );
    }
}
