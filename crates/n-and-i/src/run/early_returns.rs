//! Reports work in `run_each` that returns `Ok` while its partition is live.
//!
//! That can be intended, so it is no warning. The exception is *detached* work, which spawns a task
//! and returns without awaiting it. A partition ends when its work returns, so the spawned task
//! finds its `Partition` ended and does nothing, after every restart. Intended returns differ in
//! that they leave no `Partition` with other code.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::log_target::TARGET;
use crate::telemetry::plain::PlainDuration;

/// Work that has run for this long has probably done a job itself.
const SHORT_RUN: Duration = Duration::from_secs(1);

/// How many suspicious runs in a row show the mistake.
const SUSPICIOUS_RUNS: u8 = 3;

/// Counts the consecutive runs on one partition that look detached.
#[derive(Default)]
pub(super) struct DetachedRuns(u8);

impl DetachedRuns {
    /// Records a run, and returns whether it is time to warn. `has_left_partition` tells whether
    /// the work returned `Ok` while its partition was live, and left a clone of it behind.
    pub(super) fn record(&mut self, has_left_partition: bool, ran_for: Duration) -> bool {
        let is_suspicious = has_left_partition && ran_for < SHORT_RUN;
        self.0 = if is_suspicious { self.0.saturating_add(1) } else { 0 };
        self.0 >= SUSPICIOUS_RUNS
    }
}

/// Logs each event once for all partitions of a worker, because they run the same code.
#[derive(Default)]
pub(super) struct EarlyReturnLog {
    has_logged_return: AtomicBool,
    has_logged_detached: AtomicBool,
}

impl EarlyReturnLog {
    /// Logs that the partition does no work for `delay`, at a level that users see by default.
    pub(super) fn returned(&self, group: &str, partition: i32, delay: Duration) {
        if !self.has_logged_return.swap(true, Ordering::Relaxed) {
            let delay = PlainDuration(delay);
            tracing::info!(target: TARGET, group, partition, %delay, "work returned early");
        }
    }

    pub(super) fn detached(&self, group: &str, partition: i32) {
        if !self.has_logged_detached.swap(true, Ordering::Relaxed) {
            let advice = "the partition ends when the work returns: await what the work spawns";
            tracing::warn!(target: TARGET, group, partition, advice, "work returns at once");
        }
    }
}
