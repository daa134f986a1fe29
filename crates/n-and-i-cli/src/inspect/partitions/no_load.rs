//! Finds workers whose work has hung from its start.
//!
//! Such a worker renews and reports no failure, and it has no earlier load to fall from. The only
//! sign is that it records no load while the others do. But neither does a worker that has just
//! started, or one whose partitions are idle, so those two cases are ruled out first.

use std::collections::BTreeSet;

use n_and_i::partitions::{Phase, WorkerView};

use super::{Leases, granted_millis};

/// Workers report their loads every twelve intervals, and at least once a minute.
const REPORT_INTERVALS: u64 = 12;
const LONGEST_REPORT_PERIOD_MILLIS: u64 = 60_000;

impl Leases {
    /// Returns whether the worker has partitions, and only other workers have recorded load.
    pub(super) fn lacks_load(&self, worker: &WorkerView) -> bool {
        !worker.partitions.is_empty()
            && !self.has_recorded_load(worker)
            && self.summary.workers.iter().any(|other| other.has_recorded_load)
    }

    /// Returns whether the worker has had its partitions for two report periods, in a group where
    /// most partitions have load.
    pub(super) fn should_have_load(&self, worker: &WorkerView) -> bool {
        let period = REPORT_INTERVALS * self.terms().interval_millis();
        let period = period.min(LONGEST_REPORT_PERIOD_MILLIS);
        let age = (self.now() / 1000).saturating_sub(granted_millis(worker));
        worker.phase == Phase::Member
            && !worker.is_silent
            && age > 2 * period
            && self.are_most_partitions_busy()
    }

    fn has_recorded_load(&self, worker: &WorkerView) -> bool {
        self.load_of(worker.id).is_some_and(|load| load.has_recorded_load)
    }

    /// Judges by the partitions of the workers that record load.
    fn are_most_partitions_busy(&self) -> bool {
        let busy: BTreeSet<_> = self.summary.hottest.iter().map(|hot| hot.partition).collect();
        let recording = self.view.workers.iter().filter(|worker| self.has_recorded_load(worker));
        let measured: Vec<_> = recording.flat_map(|worker| worker.partitions.iter()).collect();
        let count = measured.iter().filter(|partition| busy.contains(partition)).count();
        2 * count > measured.len()
    }
}
