//! Interval numbers and key lifetimes.

use n_and_i_core::ServerTime;

use crate::config::Terms;

/// The TTL of keys in intervals, from an interval's first registration. A worker that registered in
/// interval `N` may be finishing its work until `N + 2` begins. The keys must last that long, plus
/// a safety gap of less than half an interval, so that no group with other parameters starts
/// earlier.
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
