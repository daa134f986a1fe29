//! Makes a process's writes take time, and its replies arrive late.
//!
//! The simulator's ordinary faults strike independently of each other. A late reply is therefore
//! almost always followed by a prompt one, which renews the lease and hides any mistake in handling
//! the late reply. So after a late reply, this module often holds back the following replies too.
//! The lease that is based on the late reply then runs all the way to its end.

use std::time::Duration;

use n_and_i_core::Instant;

use super::Expectations;
use super::cases::Case;
use crate::random::Random;

/// The probability that a reply is late.
const LATE_CHANCE: f64 = 0.04;
/// For how many intervals the replies that follow a late one may be held back. This is longer than
/// any lease.
const SILENCE: u32 = 3;

/// The delays of one process. They apply only during the part of the case that has faults.
pub(super) struct Delays {
    pub(super) is_storming: bool,
    /// Zero if the case has no slow writes.
    longest_write: Duration,
    has_late_replies: bool,
    interval: Duration,
    silent_until: Instant,
    random: Random,
}

impl Delays {
    pub(super) fn new(expected: &Expectations, case: &Case, random: Random) -> Self {
        let interval = expected.group.interval();
        // Limit each write so that writing to all tasks, one after another, takes at most a quarter
        // of an interval. That leaves the loop enough time to renew its lease.
        let longest_write = interval / 4 / u32::try_from(expected.tasks).unwrap_or(u32::MAX);
        Self {
            is_storming: false,
            longest_write: if case.has_slow_writes() { longest_write } else { Duration::ZERO },
            has_late_replies: case.has_late_replies(),
            interval,
            silent_until: Instant::ORIGIN,
            random,
        }
    }

    /// Returns how long a write blocks the loop.
    pub(super) fn of_write(&mut self) -> Duration {
        if self.is_storming && !self.longest_write.is_zero() {
            self.longest_write.mul_f64(self.random.unit())
        } else {
            Duration::ZERO
        }
    }

    /// Decides whether to delay a reply that arrives now. Returns the time at which the loop gets
    /// the reply, or `None` if it is not delayed.
    pub(super) fn of_reply(&mut self, now: Instant) -> Option<Instant> {
        if !self.is_storming || !self.has_late_replies {
            return None;
        }
        if now < self.silent_until {
            return Some(self.silent_until);
        }
        if !self.random.chance(LATE_CHANCE) {
            return None;
        }
        if self.random.chance(0.5) {
            self.silent_until = now.saturating_add(SILENCE * self.interval);
        }
        // Up to one and a half intervals, so some replies come just in time and others too late.
        Some(now.saturating_add(self.interval.mul_f64(1.5 * self.random.unit())))
    }
}
