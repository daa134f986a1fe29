//! Interval numbers and key lifetimes.

use n_and_i_core::ServerTime;

use crate::config::Terms;

/// How many intervals the group's keys live after an interval's first registration. Until the keys
/// expire, workers with other parameters are refused.
///
/// A worker that registered in interval `N` may still be finishing its work until `N + 2` begins,
/// which is up to two intervals later. The third interval covers the gap (the allowance for latency
/// and clock drift), which is less than half an interval.
const KEPT_INTERVALS: u64 = 3;

/// Returns the number of the interval that contains `at`.
pub(crate) fn interval_at(at: ServerTime, terms: Terms) -> u64 {
    at.as_micros() / (terms.interval_millis() * 1_000)
}

/// Returns the expiry time of a key whose interval had its first registration at `at`.
pub(crate) fn kept_until(at: ServerTime, terms: Terms) -> ServerTime {
    let kept = KEPT_INTERVALS * terms.interval_millis() * 1_000;
    ServerTime::from_micros(at.as_micros().saturating_add(kept))
}
