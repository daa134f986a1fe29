//! The time scales of load balancing. They derive from the group's interval.

use core::time::Duration;

use crate::partitions::Terms;

/// The group's interval, and the period in which loads are measured.
#[derive(Clone, Copy, Debug)]
pub(super) struct Periods {
    pub(super) interval: Duration,
    /// The time between two load reports: 12 intervals, and at most a minute.
    pub(super) report: Duration,
}

impl Periods {
    /// Derives the periods from the group's parameters.
    pub(super) fn new(terms: Terms) -> Self {
        let interval = Duration::from_millis(terms.interval_millis.into());
        Self { interval, report: (12 * interval).min(Duration::from_secs(60)) }
    }
}

/// Returns the time between two readings of the registry's clock, which are in microseconds.
///
/// `since` can be later than `now`, if the clock has stepped back or a damaged plan contains a time
/// in the future. Returning zero in that case could make a wait last arbitrarily long, so this
/// returns the absolute difference instead.
pub(super) const fn elapsed(since: u64, now: u64) -> Duration {
    Duration::from_micros(now.abs_diff(since))
}
