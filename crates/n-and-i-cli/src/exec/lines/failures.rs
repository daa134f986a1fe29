//! Passes a program's `failed` and `recovered` messages on to the library, for `inspect` and load
//! balancing. Unlike [crashes](crate::exec::crashes), they do not affect readiness.

use std::collections::BTreeMap;
use std::mem;

use n_and_i::{FailureReport, Group, Handle};

use crate::exec::metrics;

/// How many characters of an error message are kept. The library truncates the message further
/// before it publishes it.
const ERROR_CHARACTERS: usize = 200;

/// The partitions that the current run of the program has reported as failing.
pub(super) struct Failures {
    handle: Handle,
    group: Group,
    reports: BTreeMap<i32, FailureReport>,
    has_warned: bool,
}

impl Failures {
    pub(super) fn new(handle: Handle, group: Group) -> Self {
        Self { handle, group, reports: BTreeMap::new(), has_warned: false }
    }

    /// Counts a failure of a partition that the program holds.
    pub(super) fn record(&mut self, partition: i32, error: &str) {
        metrics::count_failure(&self.group);
        let error: String = error.chars().take(ERROR_CHARACTERS).collect();
        self.reports
            .entry(partition)
            .and_modify(|report| report.failed_again(&error))
            .or_insert_with(|| self.handle.record_failure(partition, &error));
    }

    /// Logs a warning that the program has reported a failure for a partition that it does not
    /// hold. Only the first such report is logged, because a program sends one for every failed
    /// attempt.
    pub(super) fn reject(&mut self, partition: i32) {
        if !mem::replace(&mut self.has_warned, true) {
            let error = "the program has not gained this partition, or has already released it";
            tracing::warn!(partition, error, "failure report ignored");
        }
    }

    pub(super) fn forget(&mut self, partition: i32) {
        self.reports.remove(&partition);
    }

    pub(super) fn forget_all(&mut self) {
        self.reports.clear();
    }
}
