//! Decides when all partitions are loaded, as a pure state machine.

use std::time::Duration;

use n_and_i_core::Instant;

use crate::consumer::backoff::Backoff;

pub(super) struct Schedule {
    period: Duration,
    backoff: Backoff,
    due: Instant,
}

impl Schedule {
    pub(super) fn new(now: Instant, period: Duration) -> Self {
        Self { period, backoff: Backoff::default(), due: now.saturating_add(period) }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Records the end of a load. Only a load of all partitions postpones the next one.
    pub(super) fn handle_load(&mut self, now: Instant, covers_all: bool, has_failed: bool) {
        if has_failed {
            let retry = now.saturating_add(self.backoff.next_delay().min(self.period));
            self.due = if covers_all { retry } else { retry.min(self.due) };
        } else if covers_all {
            *self = Self::new(now, self.period);
        }
    }
}
