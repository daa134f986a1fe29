//! Measures how long tasks wait for an owner, by sampling the ledger.

use std::time::Duration;

use n_and_i_test_support::Ledger;
use tokio::time::Instant;

use super::history::TASKS;

pub(super) struct Waits {
    /// For each task, the latest time at which it did not count as waiting.
    waiting_since: [Instant; TASKS as usize],
    /// When a task last waited, a job began, or a worker started or exited.
    disturbed_at: Instant,
    longest: Duration,
}

impl Waits {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { waiting_since: [now; TASKS as usize], disturbed_at: now, longest: Duration::ZERO }
    }

    /// Counts all waits from now. The manual's bounds begin when a worker starts or exits.
    pub(super) fn restart(&mut self) {
        *self = Self { longest: self.longest, ..Self::new() };
    }

    /// Takes a sample. No task counts as waiting while at least `room` tasks are served.
    pub(super) fn sample(&mut self, ledger: &Ledger<u32>, room: u32) {
        let now = Instant::now();
        let served = ledger.running();
        let is_full = served.len() >= room as usize;
        let (begun, _) = ledger.take_served();
        if begun > 0 || !is_full {
            self.disturbed_at = now;
        }
        for (task, since) in (0..).zip(&mut self.waiting_since) {
            if is_full || served.contains(&task) {
                *since = now;
            } else {
                self.longest = self.longest.max(now - *since);
            }
        }
    }

    pub(super) fn stable_for(&self) -> Duration {
        self.disturbed_at.elapsed()
    }

    /// Returns the longest wait since the previous call, in seconds.
    pub(super) fn take_longest(&mut self) -> f64 {
        std::mem::take(&mut self.longest).as_secs_f64()
    }
}
