//! Divides a drain window between the guards and the final save, as pure functions of time.

use std::time::Duration;

use n_and_i_core::Instant;

const FIRST_RETRY: Duration = Duration::from_millis(50);
const MAX_RETRY: Duration = Duration::from_millis(400);

/// The deadlines after a revocation. They take the current drain deadline, because renewals move it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    pub(super) revoked_at: Instant,
}

impl Deadlines {
    /// Returns when the guards expire, which leaves half of the window to the final save.
    pub(super) fn seal_at(self, drain_until: Instant) -> Instant {
        self.revoked_at.saturating_add(self.window(drain_until) / 2)
    }

    /// Returns when the final save is given up. The task needs the rest to return the error before it is cancelled.
    pub(super) fn give_up_at(self, drain_until: Instant) -> Instant {
        self.revoked_at.saturating_add(self.window(drain_until) / 32 * 31)
    }

    fn window(self, drain_until: Instant) -> Duration {
        drain_until.saturating_duration_since(self.revoked_at)
    }
}

/// Returns the pause after `failures` failed final saves in a row. It stays short, because requests wait meanwhile.
pub(super) fn retry_delay(failures: u32) -> Duration {
    FIRST_RETRY.saturating_mul(1 << failures.saturating_sub(1).min(8)).min(MAX_RETRY)
}
