//! A real Tokio scheduler under the simulator's control.

use std::time::Duration;

use tokio::runtime::{Builder, EnterGuard, Runtime};

/// A Tokio runtime without I/O or threads, whose clock is paused. So its tasks run only when the
/// simulation calls it.
pub(super) struct Scheduler {
    runtime: Runtime,
    /// The simulated time up to which Tokio's clock has advanced.
    now: Duration,
}

impl Scheduler {
    pub(super) fn new(now: Duration) -> Self {
        let mut builder = Builder::new_current_thread();
        // With this event interval, one yield runs all spawned tasks until they are idle.
        builder.event_interval(100_000).enable_time().start_paused(true);
        Self { runtime: builder.build().unwrap(), now }
    }

    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Moves Tokio's clock, which wakes the tasks whose timers are due.
    pub(super) fn advance_to(&mut self, now: Duration) {
        if now > self.now {
            self.runtime.block_on(tokio::time::advance(now.saturating_sub(self.now)));
            self.now = now;
        }
    }

    /// Runs the spawned tasks until they are idle.
    pub(super) fn run(&self) {
        self.runtime.block_on(tokio::task::yield_now());
    }
}
