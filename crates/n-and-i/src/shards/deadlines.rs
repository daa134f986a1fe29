//! Divides a drain window between the guards and the final save, as pure functions of time.

use std::time::Duration;

use n_and_i_core::Instant;

const FIRST_RETRY: Duration = Duration::from_millis(50);
const MAX_RETRY: Duration = Duration::from_millis(400);
const MIN_SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The deadlines after a revocation. They take the current drain deadline, which lies at most one lease ahead, and moves
/// with each renewal until the drain timeout is reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    pub(super) revoked_at: Instant,
    pub(super) interval: Duration,
    pub(super) drain_timeout: Duration,
}

impl Deadlines {
    /// Returns when the guards expire: after half of the drain timeout, or sooner if renewals fail.
    pub(super) fn seal_at(self, drain_until: Instant) -> Instant {
        let window = drain_until.saturating_duration_since(self.revoked_at);
        // A lease that is being renewed always has more than an interval left.
        let for_guards = window.saturating_sub((window / 2).min(self.interval));
        self.revoked_at.saturating_add(for_guards.min(self.drain_timeout / 2))
    }

    /// Returns when the final save is given up. The task needs the rest to return the error before it is cancelled.
    pub(super) fn give_up_at(self, drain_until: Instant) -> Instant {
        let window = drain_until.saturating_duration_since(self.revoked_at);
        let margin = (window / 32).min(self.interval / 8);
        self.revoked_at.saturating_add(window.saturating_sub(margin))
    }
}

/// Returns how long one save may take. A final save can count on no more than half of the drain timeout.
pub(super) fn save_timeout(drain_timeout: Duration) -> Duration {
    (drain_timeout / 2).max(MIN_SAVE_TIMEOUT)
}

/// Returns the pause after `failures` failed final saves in a row. It stays short, because requests wait meanwhile.
pub(super) fn retry_delay(failures: u32) -> Duration {
    FIRST_RETRY.saturating_mul(1 << failures.saturating_sub(1).min(8)).min(MAX_RETRY)
}
