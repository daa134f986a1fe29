//! Finds silent workers on Redis, that is, workers that have sent no request for an interval.
//!
//! Redis does not store the time of each worker's latest request. It only stores the sequence
//! number of its latest answer to each worker. So a worker's silence must be estimated from how
//! many answers the other workers have received since that one.
//!
//! The library makes that estimate from a single view, so it must assume that all other workers
//! send requests as often as they can. But workers send far fewer requests if they have weights,
//! are drained or have also crashed. The estimate is then so low that a crashed worker is evicted
//! before the library considers it silent.
//!
//! `inspect` can do better, because it takes several snapshots. It suspects a worker early, and
//! drops the suspicion as soon as the worker's answer number changes. From then on, it measures the
//! worker's silence by the time since that number last changed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use n_and_i::WorkerId;
use n_and_i::partitions::Phase;

use super::Leases;

/// The most answers that a worker gets in one interval while no partition moves. It must equal
/// the library's private constant of the same name, which the test below checks.
const STABLE_REQUEST_RATE: u64 = 5;

/// The number of the latest answer to each worker.
pub(in crate::inspect) type AnswerNumbers = BTreeMap<WorkerId, u64>;

/// What the snapshots so far have shown about each worker's requests.
#[derive(Debug, Default)]
pub(in crate::inspect) struct Silence {
    sightings: BTreeMap<WorkerId, Sighting>,
}

#[derive(Clone, Copy, Debug)]
struct Sighting {
    number: u64,
    /// The server's time of the first snapshot that showed this answer number, in microseconds.
    since: u64,
    /// Whether an earlier snapshot showed a different number, which proves that the answer was new
    /// at `since`. Otherwise the answer may be of any age.
    was_fresh: bool,
}

impl Silence {
    /// Records the answer numbers of a snapshot, and uses them to correct each worker's `is_silent`
    /// flag in `leases`.
    pub(in crate::inspect) fn observe(&mut self, leases: &mut Leases, numbers: &AnswerNumbers) {
        let now = leases.now();
        let interval = leases.micros();
        self.record(numbers, now);
        // In two cases, the library's `is_silent` flags are exact and need no correction. On a
        // server that does not detect data loss, the answer numbers are timestamps. And if even the
        // latest request of the whole group is overdue, every worker is silent.
        let view = &mut leases.view;
        if !view.detects_data_loss || view.is_overdue(Phase::Member, view.last_request) {
            return;
        }
        let latest_suspect = latest_suspect(numbers);
        // Skip standbys. The table stores the time of their requests, so their flags are exact.
        for worker in view.workers.iter_mut().filter(|worker| worker.phase != Phase::Standby) {
            let Some(sighting) = self.sightings.get(&worker.id) else { continue };
            if now.saturating_sub(sighting.since) > interval {
                worker.is_silent = true;
            } else if sighting.was_fresh {
                worker.is_silent = false;
            } else if !worker.is_silent && Some(sighting.number) <= latest_suspect {
                worker.is_silent = true;
                leases.has_early_suspect = true;
            }
        }
    }

    fn record(&mut self, numbers: &AnswerNumbers, now: u64) {
        let sightings = numbers.iter().map(|(&worker, &number)| {
            let sighting = match self.sightings.get(&worker) {
                Some(&earlier) if earlier.number == number => earlier,
                earlier => Sighting { number, since: now, was_fresh: earlier.is_some() },
            };
            (worker, sighting)
        });
        self.sightings = sightings.collect();
    }
}

/// Returns the highest answer number that is so old that its worker is suspected of being silent.
///
/// Redis numbers its answers to all workers in one sequence. Suppose that `k` other workers have
/// been answered since worker A's latest answer. While no partition moves, those workers get at
/// most `STABLE_REQUEST_RATE * k` answers per interval. So if more answers than that have followed
/// A's, then A has probably sent nothing for an interval. Any worker whose number is lower than A's
/// has been silent for even longer.
fn latest_suspect(numbers: &AnswerNumbers) -> Option<u64> {
    let mut numbers: Vec<_> = numbers.values().copied().collect();
    numbers.sort_unstable_by_key(|&number| Reverse(number));
    let newest = *numbers.first()?;
    let mut ranked = numbers.into_iter().zip(0..);
    let suspect = ranked
        .find(|&(number, later_workers)| newest - number > STABLE_REQUEST_RATE * later_workers);
    suspect.map(|(number, _)| number)
}

#[cfg(test)]
mod tests {
    use n_and_i::Config;
    use n_and_i::partitions::{ViewReply, ViewRequest};
    use n_and_i::scripts::{ViewExchange, answer_numbers};

    use super::{STABLE_REQUEST_RATE, latest_suspect};

    /// Returns the view script's reply for two members that each have their share of one partition.
    /// The latest answer to one of them is `lag` answers old.
    fn page_with_lag(lag: u64) -> String {
        let now = 1_000_000;
        let newest = 100;
        let older = newest - lag;
        format!(
            "page a-1 0\n\
             a-1/1/2 5000 2 {now} {now} {newest} 0 1  \t0\t\t\n\
             a m {newest} {now} 1 1 0 healthy 0/0/0\t\t\n\
             b m {older} {now} 2 1 1 lagging 0/0/0\t\t"
        )
    }

    fn library_finds_silence(page: &str) -> bool {
        let config = Config::partitioned("feeds", 2).unwrap();
        let mut exchange = ViewExchange::new(config.group(), &ViewRequest::Read).unwrap();
        let Some(ViewReply::View(view)) = exchange.handle_reply(page).unwrap() else {
            panic!("the page must be a whole view");
        };
        view.workers.iter().any(|worker| worker.is_silent)
    }

    #[test]
    fn inspect_and_the_library_assume_the_same_request_rate_in_a_stable_group() {
        for (lag, is_silent) in [(STABLE_REQUEST_RATE, false), (STABLE_REQUEST_RATE + 1, true)] {
            let page = page_with_lag(lag);
            let suspect = latest_suspect(&answer_numbers(&page).collect());
            assert_eq!(suspect.is_some(), is_silent, "inspect, at a lag of {lag}");
            assert_eq!(library_finds_silence(&page), is_silent, "the library, at a lag of {lag}");
        }
    }
}
