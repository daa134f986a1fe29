//! Decides from the sentinels' configuration epochs whether a connection's server has been replaced.
//!
//! A sentinel reports a failover if its epoch has risen, and a majority of the sentinels was last
//! seen below the new value. Normally that just means an epoch above that of the connection's vote.
//! The rule also covers sentinels whose epochs are lower:
//!
//! - Sentinels that are set up from scratch start at epoch 0. Once a majority has reported that,
//!   their next failover counts, even if its epoch is not above that of the vote.
//! - One sentinel may have won the vote with a higher epoch than the majority. Its later answers
//!   are no failover, in whatever order the answers arrive, because its own epoch does not rise.
//!   Otherwise workers would keep voting, and a vote that missed that sentinel would lead a worker
//!   to another server.
//! - A single new sentinel that adopts the others' epoch reports no failover either.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use super::lock;

/// What the sentinels have reported since the vote for one connection.
///
/// Each connection has its own, because a later vote may have been for another connection, after a
/// failover.
pub(super) struct Epochs {
    /// The latest epoch of each sentinel, or that of the vote if the sentinel has not answered yet.
    latest: Mutex<Vec<u64>>,
    has_failed_over: AtomicBool,
}

impl Epochs {
    pub(super) fn new(sentinels: usize, of_vote: u64) -> Self {
        Self {
            latest: Mutex::new(vec![of_vote; sentinels]),
            has_failed_over: AtomicBool::new(false),
        }
    }

    /// Records the answer of the sentinel with this number.
    pub(super) fn record(&self, sentinel: usize, epoch: u64) {
        let mut latest = lock(&self.latest);
        let below = latest.iter().filter(|&&known| known < epoch).count();
        if latest[sentinel] < epoch && below > latest.len() / 2 {
            self.has_failed_over.store(true, Ordering::Relaxed);
        }
        latest[sentinel] = epoch;
    }

    pub(super) fn has_failed_over(&self) -> bool {
        self.has_failed_over.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word such as `a5` is an answer of one of the sentinels `a`, `b` and `c`, with its epoch.
    #[test]
    fn only_a_rise_above_a_majority_is_a_failover() {
        for (of_vote, answers, is_last_a_failover) in [
            (0, "a1", true),
            (5, "a5 b5 c5 c6", true),
            // All are set up from scratch, or all but one that stays down.
            (1, "a0 b0 c0 a1", true),
            (5, "a0 b0 b1", true),
            // The winner of the vote answers last, and then first.
            (5, "b0 c0 a5 a5 b0 c0 a5", false),
            (5, "b0 c0 a5 a6", true),
            // The sentinels are replaced one by one.
            (5, "a0 a5 b0 b5 c0 c5", false),
        ] {
            let epochs = Epochs::new(3, of_vote);
            for answer in answers.split(' ') {
                assert!(!epochs.has_failed_over(), "before {answer} in {answers}");
                let (sentinel, epoch) = answer.split_at(1);
                epochs.record("abc".find(sentinel).unwrap(), epoch.parse().unwrap());
            }
            assert_eq!(epochs.has_failed_over(), is_last_a_failover, "{answers}");
        }
    }
}
