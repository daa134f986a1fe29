//! Virtual time for tests on real sockets. The gRPC tests in `tests/grpc` use it too.
//!
//! Neither of Tokio's clocks suits these tests. On the real one, a stall of the machine expires
//! leases and the layer's fixed timeouts, such as one second for a ping. The paused one jumps to
//! the next timeout while the kernel still holds data back, for example until a delayed ACK.

use std::time::Duration;

use tokio::task::{JoinHandle, spawn_blocking};

/// The least real time between two steps of the clock.
const TICK: Duration = Duration::from_millis(10);

/// Advances Tokio's paused clock in small steps, and keeps it from jumping, until it is dropped.
///
/// The runtime polls its sockets between any two steps, and a stall of any length counts as one
/// step. Start it before the first connection, but after the group has an owner, so that the wait
/// for that owner takes no real time. Only one may run at a time.
#[must_use]
pub(crate) struct PacedClock(JoinHandle<()>);

impl PacedClock {
    /// Lets the clock run at most as fast as real time.
    pub(crate) fn start() -> Self {
        Self::with_speedup(1)
    }

    /// Lets the clock run at most `factor` times as fast as real time.
    pub(crate) fn with_speedup(factor: u32) -> Self {
        Self(tokio::spawn(async move {
            loop {
                // Tokio does not advance a paused clock by itself while a blocking task runs.
                spawn_blocking(|| std::thread::sleep(TICK)).await.unwrap();
                tokio::time::advance(factor * TICK).await;
            }
        }))
    }
}

impl Drop for PacedClock {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn the_paced_clock_neither_skips_sleeps_nor_counts_time_while_the_thread_is_blocked() {
    let _clock = PacedClock::start();
    let real_start = std::time::Instant::now();
    tokio::time::sleep(5 * TICK).await;
    assert!(real_start.elapsed() >= 5 * TICK);

    let start = tokio::time::Instant::now();
    std::thread::sleep(10 * TICK);
    tokio::time::sleep(TICK).await;
    assert!(start.elapsed() <= 3 * TICK, "{:?}", start.elapsed());
}
