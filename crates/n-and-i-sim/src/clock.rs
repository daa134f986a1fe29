//! Converts between true time and a worker's own clock.
//!
//! True time is the simulator's reference, in nanoseconds since the run began. No worker can read
//! it. Each worker's clock has another origin and may drift, so code that compares the readings of
//! two workers fails here as it would in production.

use n_and_i_core::Instant;

const MILLION: u64 = 1_000_000;

/// A clock with an offset and drift.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkerClock {
    /// The true time at which the clock read `origin`.
    start: u64,
    origin: u64,
    /// Clock nanoseconds per million true nanoseconds.
    pace: u64,
}

impl WorkerClock {
    /// Creates a clock that reads `origin` at the true time `start`. `fast` is its drift in parts
    /// per million, and is negative for a slow clock.
    pub(crate) fn new(start: u64, origin: u64, fast: i64) -> Self {
        Self { start, origin, pace: MILLION.saturating_add_signed(fast) }
    }

    /// Returns the reading at a true time.
    pub(crate) fn at(&self, now: u64) -> Instant {
        let span = u128::from(now.saturating_sub(self.start)) * u128::from(self.pace);
        let elapsed = u64::try_from(span / u128::from(MILLION)).unwrap_or(u64::MAX);
        Instant::from_nanos(self.origin.saturating_add(elapsed))
    }

    /// Returns the first true time at which the clock reaches `reading`, saturating on overflow.
    pub(crate) fn when(&self, reading: Instant) -> u64 {
        let span = u128::from(reading.as_nanos().saturating_sub(self.origin)) * u128::from(MILLION);
        let elapsed = u64::try_from(span.div_ceil(u128::from(self.pace))).unwrap_or(u64::MAX);
        self.start.saturating_add(elapsed)
    }
}

#[expect(clippy::cast_precision_loss, reason = "for sums and ratios 53 bits of it are enough")]
pub(crate) fn to_f64(nanos: u64) -> f64 {
    nanos as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "simulated times are positive, and the cast saturates"
)]
pub(crate) fn from_f64(nanos: f64) -> u64 {
    nanos as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_reading_converts_to_the_earliest_simulated_time_at_which_it_is_reached() {
        for fast in [-10_000, -1, 0, 1, 10_000] {
            let clock = WorkerClock::new(1_000, 77, fast);
            for reading in [77, 78, 1_000_000, 999_999_999_999] {
                let reading = Instant::from_nanos(reading);
                let when = clock.when(reading);
                assert!(clock.at(when) >= reading);
                assert!(when == 1_000 || clock.at(when - 1) < reading);
            }
        }
    }

    #[test]
    fn an_unreachable_clock_reading_maps_to_the_maximum_time() {
        for fast in [-10_000, 0, 10_000] {
            let clock = WorkerClock::new(1_000, 77, fast);
            let when = clock.when(Instant::from_nanos(u64::MAX));
            assert!(fast > 0 || when == u64::MAX, "{when}");
            assert!(clock.at(u64::MAX) <= Instant::from_nanos(u64::MAX));
        }
    }
}
