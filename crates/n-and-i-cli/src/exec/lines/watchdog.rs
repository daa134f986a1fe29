//! Decides when a program that has promised to send `alive` messages counts as hung. Sans-IO.
//!
//! The watchdog is there to keep work going, and exclusivity does not depend on it. That is why its
//! timeout is not part of the [machine's deadline](super::machine::Machine::deadline). The
//! supervisor enforces that deadline even while this process is paused. A paused process cannot
//! read `alive` messages, so the supervisor would kill a program that has sent them on time.

use std::time::Duration;

use n_and_i::Instant;

use crate::exec::link::NEVER;

/// The bounds of the time between two checks.
const MIN_TICK: Duration = Duration::from_millis(50);
const MAX_TICK: Duration = Duration::from_secs(1);

/// The watchdog of one run of the program.
#[derive(Default)]
pub(super) enum Watchdog {
    #[default]
    Unarmed,
    Armed {
        period: Duration,
        due: Instant,
        checked_at: Instant,
    },
    /// The program is being stopped. From now on only the drain timeout applies, and `alive`
    /// messages are ignored.
    Retired,
}

impl Watchdog {
    /// Starts a period in which the next `alive` must arrive.
    pub(super) fn handle_alive(&mut self, now: Instant, period: Duration) {
        if !matches!(self, Self::Retired) {
            *self = Self::Armed { period, due: now.saturating_add(period), checked_at: now };
        }
    }

    /// Checks whether the program has failed to send `alive` in time. If so, returns the period
    /// that it had promised.
    #[must_use]
    pub(super) fn poll_missed(&mut self, now: Instant) -> Option<Duration> {
        let Self::Armed { period, due, checked_at } = self else { return None };
        // If this check is a whole tick late, `exec` itself was paused, for example in a frozen
        // container. The program may have been paused too, or its message may be waiting unread. So
        // start a new period instead of blaming the program.
        if now.saturating_duration_since(*checked_at) > 2 * tick(*period) {
            *due = now.saturating_add(*period);
        }
        *checked_at = now;
        (now >= *due).then_some(*period)
    }

    /// Returns when to call [`poll_missed`](Self::poll_missed) again.
    #[must_use]
    pub(super) fn poll_timeout(&self) -> Instant {
        match *self {
            Self::Armed { period, due, checked_at } => {
                due.min(checked_at.saturating_add(tick(period)))
            }
            Self::Unarmed | Self::Retired => NEVER,
        }
    }
}

fn tick(period: Duration) -> Duration {
    (period / 8).clamp(MIN_TICK, MAX_TICK)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> Instant {
        Instant::from_elapsed(Duration::from_secs(seconds))
    }

    /// Sleeps from timeout to timeout, and returns when the watchdog fires, if it does by `end`.
    fn fires_by(watchdog: &mut Watchdog, end: u64) -> Option<Instant> {
        while watchdog.poll_timeout() <= at(end) {
            let now = watchdog.poll_timeout();
            if watchdog.poll_missed(now).is_some() {
                return Some(now);
            }
        }
        None
    }

    #[test]
    fn each_alive_message_sets_the_timeout_for_the_next_one() {
        let mut watchdog = Watchdog::default();
        assert_eq!(watchdog.poll_missed(at(100)), None);
        watchdog.handle_alive(at(100), PERIOD);
        assert_eq!(fires_by(&mut watchdog, 129), None);
        watchdog.handle_alive(at(129), PERIOD / 3);
        assert_eq!(fires_by(&mut watchdog, 999), Some(at(139)));
    }

    #[test]
    fn a_pause_of_exec_resets_the_watchdog_timer_even_if_it_ends_before_the_deadline() {
        for resumed in [29, 500] {
            let mut watchdog = Watchdog::default();
            watchdog.handle_alive(at(0), PERIOD);
            assert_eq!(watchdog.poll_missed(at(resumed)), None);
            assert_eq!(fires_by(&mut watchdog, 999), Some(at(resumed + 30)));
        }
    }

    #[test]
    fn an_alive_message_does_not_rearm_the_watchdog_of_a_stopping_program() {
        let mut watchdog = Watchdog::Retired;
        watchdog.handle_alive(at(0), PERIOD);
        assert_eq!(fires_by(&mut watchdog, 999), None);
    }
}
