//! Detects work in `run_each` that spawns a task and returns without awaiting it.
//!
//! A partition ends when its work returns. So the spawned task finds its `Partition` ended and does
//! nothing, after every restart. Returning early can also be intended, but such work does not leave
//! its `Partition` with other code.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::log_target::TARGET;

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

/// The warning that all partitions of a worker share, because they run the same code.
#[derive(Default)]
pub(super) struct DetachedWarning {
    is_logged: AtomicBool,
}

impl DetachedWarning {
    pub(super) fn log_once(&self, group: &str, partition: i32) {
        if !self.is_logged.swap(true, Ordering::Relaxed) {
            let advice = "the partition ends when the work returns: await what the work spawns";
            tracing::warn!(target: TARGET, group, partition, advice, "work returns at once");
        }
    }
}
