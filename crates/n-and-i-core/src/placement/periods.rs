//! The time scales of placement, derived from the interval.

use core::time::Duration;

use crate::partitions::Terms;

#[derive(Clone, Copy, Debug)]
pub(super) struct Periods {
    pub(super) interval: Duration,
    /// The time between two load reports: 12 intervals, and at most a minute.
    pub(super) report: Duration,
}

impl Periods {
    pub(super) fn new(terms: Terms) -> Self {
        let interval = Duration::from_millis(terms.interval_millis.into());
        Self { interval, report: (12 * interval).min(Duration::from_secs(60)) }
    }
}

/// Returns the time between two readings of the registry's clock, in microseconds. A step backwards counts as elapsed
/// time, so that neither a clock step nor a damaged plan can prolong a wait.
pub(super) const fn elapsed(since: u64, now: u64) -> Duration {
    Duration::from_micros(now.abs_diff(since))
}
