//! Interval numbers and key lifetimes.

use n_and_i_core::ServerTime;

use crate::config::Terms;

/// The TTL of keys in intervals, from an interval's first registration. The data of interval `N` is
/// needed until `N + 2` begins, plus one gap, the timing slack of less than half an interval, for
/// drain windows.
const KEPT_INTERVALS: u64 = 3;

/// Returns the number of the interval that contains `at`.
pub(crate) fn interval_at(at: ServerTime, terms: Terms) -> u64 {
    at.as_micros() / (terms.interval_millis() * 1_000)
}

/// Returns the expiry time of a key whose interval was opened at `at`.
pub(crate) fn kept_until(at: ServerTime, terms: Terms) -> ServerTime {
    let kept = KEPT_INTERVALS * terms.interval_millis() * 1_000;
    ServerTime::from_micros(at.as_micros().saturating_add(kept))
}
