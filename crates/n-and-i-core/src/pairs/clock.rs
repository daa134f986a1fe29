//! Estimates the server's clock from round trips, and detects when that clock steps.
//!
//! Intervals are cut by the server's clock, but a worker times its lease by its own. If the
//! server's clock steps, the two disagree about when a lease ends, and a task can get two owners.
//! Each reply carries the server's time, which was read at an unknown moment of the round trip. Two
//! replies therefore bound how far a steady server clock can have advanced between them:
//!
//! - at least from the arrival of the first reply to the sending of the second request,
//! - at most from the sending of the first request to the arrival of the second reply.

use crate::time::{NANOS_PER_MICRO, ServerTime};

/// A clock sample: the server's clock read `at` between the local times `sent` and `received`
/// (nanoseconds).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ServerClock {
    pub(crate) sent: u64,
    pub(crate) received: u64,
    pub(crate) at: ServerTime,
}

impl ServerClock {
    /// Returns the round-trip time in nanoseconds.
    pub(crate) const fn round_trip(&self) -> u64 {
        self.received.saturating_sub(self.sent)
    }

    /// Returns a lower bound on the server's time at the local time `then`.
    pub(crate) const fn earliest_at(&self, then: u64) -> ServerTime {
        let elapsed = then.saturating_sub(self.received) / NANOS_PER_MICRO;
        ServerTime::from_micros(self.at.as_micros().saturating_add(elapsed))
    }

    /// Returns an upper bound on the server's time at the local time `then`.
    pub(crate) const fn latest_at(&self, then: u64) -> ServerTime {
        // The server rounds `at` down to a microsecond, so its true time may be one more.
        let elapsed = then.saturating_sub(self.sent).div_ceil(NANOS_PER_MICRO) + 1;
        ServerTime::from_micros(self.at.as_micros().saturating_add(elapsed))
    }

    /// Returns how far the server's clock has gained on the local one since the sample `before`, in
    /// microseconds. A change in network delay counts as skew too.
    pub(crate) const fn skew_since(&self, before: &Self) -> i64 {
        let local = self.received.saturating_sub(before.received) / NANOS_PER_MICRO;
        self.advance_since(before) - local.cast_signed()
    }

    /// Returns whether the server's clock stepped (rule 9 in `rules/pairs.md`): its advance lies
    /// more than `tolerance` nanoseconds outside the range that the two round trips allow.
    pub(crate) const fn stepped_since(&self, before: &Self, tolerance: u64) -> bool {
        let advance = self.advance_since(before);
        let least = self.sent.saturating_sub(before.received) / NANOS_PER_MICRO;
        let most = self.received.saturating_sub(before.sent).div_ceil(NANOS_PER_MICRO);
        let tolerance = (tolerance / NANOS_PER_MICRO).cast_signed();
        advance > most.cast_signed() + tolerance || advance < least.cast_signed() - tolerance
    }

    /// Returns whether the server's clock has advanced by the least that the two round trips allow,
    /// to within `gap / 4` nanoseconds. It has then certainly not leapt ahead by more than that.
    /// `gap` is the protocol's timing slack at each end of an interval.
    ///
    /// A new worker normally waits before it owns tasks, in case the clock has just leapt ahead.
    /// One that replaces a leaving worker may skip that wait only if this is true. So the test is
    /// stricter than the absence of a [step](Self::stepped_since). There, a slow round trip widens
    /// the allowed range. Here, network delay counts against the tolerance.
    pub(crate) const fn kept_pace_since(&self, before: &Self, gap: u64) -> bool {
        let least = self.sent.saturating_sub(before.received) / NANOS_PER_MICRO;
        let ahead = self.advance_since(before) - least.cast_signed();
        let gap = (gap / NANOS_PER_MICRO).cast_signed();
        -gap / 4 <= ahead && ahead <= gap / 4
    }

    /// Returns how far the server's clock has advanced since the sample `before`, in microseconds.
    /// Both times are at most `ServerTime::MAX`, so the difference fits.
    const fn advance_since(&self, before: &Self) -> i64 {
        self.at.as_micros().cast_signed() - before.at.as_micros().cast_signed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: ServerClock =
        ServerClock { sent: 1_000_000, received: 3_000_000, at: ServerTime::from_micros(50_000) };

    fn later(at: u64) -> ServerClock {
        ServerClock { sent: 101_000_000, received: 102_000_000, at: ServerTime::from_micros(at) }
    }

    #[test]
    fn a_step_is_what_round_trips_and_tolerance_do_not_explain() {
        // The local clock allows 98 to 101 ms; the tolerance is 2 ms.
        for (advance, stepped) in [
            (96_000, false),
            (95_999, true),
            (98_000, false),
            (103_000, false),
            (103_001, true),
            (0, true),
        ] {
            assert_eq!(
                later(50_000 + advance).stepped_since(&BEFORE, 2_000_000),
                stepped,
                "{advance}"
            );
        }
        assert!(later(0).stepped_since(&BEFORE, 2_000_000));
    }

    #[test]
    fn estimates_bracket_the_server() {
        assert_eq!(BEFORE.earliest_at(5_000_000).as_micros(), 52_000);
        assert_eq!(BEFORE.latest_at(5_000_000).as_micros(), 54_001);
        assert_eq!(later(150_000).skew_since(&BEFORE), 1_000);
    }
}
