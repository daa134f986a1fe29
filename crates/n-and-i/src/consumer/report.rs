//! Reports of load and failures, for work that runs outside `run_each` and `run_tasks`.

use std::fmt::{self, Display};

use super::handle::Handle;
use crate::ownership::{Load, Streak};
use crate::runtime::Time;

impl Handle {
    /// Adds to the load of one of this worker's partitions, like [`Partition::record_load`](crate::Partition::record_load).
    /// Use it with [`run`](crate::Peers::run) or your own loop.
    pub fn record_load(&self, partition: i32, load: impl Load) {
        self.hub.loads.record(partition, load);
    }

    /// Reports a failure of work that you retry yourself. [`run_each`](crate::Peers::run_each) and
    /// [`run_tasks`](crate::Peers::run_tasks) report the errors that their work returns.
    ///
    /// Repeated failures show in `n-and-i inspect`. With [load balancing](crate::Config::with_load_balancing), they
    /// move the partition to another worker.
    pub fn record_failure(&self, partition: i32, error: impl Display) -> FailureReport {
        let streak = self.hub.failures.streak(partition, None);
        let report = FailureReport { streak, time: self.hub.time.clone() };
        report.failed_again(error);
        report
    }
}

/// The consecutive failures of a partition's work, from [`Handle::record_failure`]. Drop it when the work succeeds or
/// the partition is lost.
#[must_use = "dropping the report means that the work has recovered"]
pub struct FailureReport {
    streak: Streak,
    time: Time,
}

impl FailureReport {
    /// Counts another failure.
    pub fn failed_again(&self, error: impl Display) {
        self.streak.fail(self.time.now(), error.to_string());
    }

    /// Reports that the work runs again. It has recovered unless it fails within a minute, plus twice the time that
    /// its last failed run lasted.
    pub fn restarted(&self) {
        self.streak.restart(self.time.now());
    }
}

impl fmt::Debug for FailureReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailureReport").finish_non_exhaustive()
    }
}
