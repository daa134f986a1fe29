//! The metrics of `run_tasks`.

use super::facade::{Counter, Gauge, Unit, describe_gauge, gauge};
use super::jobs::load_counter;
use crate::config::Group;

const TASKS: &str = "n_and_i_tasks";
const FAILING_TASKS: &str = "n_and_i_failing_tasks";

/// Records one call of `run_tasks`.
pub(crate) struct TaskMeter {
    loaded: Counter,
    load_failed: Counter,
    tasks: Gauge,
}

impl TaskMeter {
    /// Registers the gauges before there is a task. The alert `NoJobSucceeds` relies on that to
    /// tell the loads of `run_tasks` from those of `run_jobs`.
    pub(crate) fn new(group: &Group) -> Self {
        describe_gauge(TASKS, Unit::Count, "Tasks that run_tasks has loaded.");
        describe_gauge(FAILING_TASKS, Unit::Count, "Tasks of run_tasks that keep failing.");
        drop(TaskGauge::of_failing_tasks(group));
        Self {
            loaded: load_counter(group, "succeeded"),
            load_failed: load_counter(group, "failed"),
            tasks: gauge(TASKS, group, None),
        }
    }

    pub(crate) fn loaded(&self) {
        self.loaded.increment(1);
    }

    pub(crate) fn load_failed(&self) {
        self.load_failed.increment(1);
    }

    /// Returns one partition's part of the gauge of tasks.
    pub(crate) fn partition_tasks(&self) -> TaskGauge {
        TaskGauge { gauge: self.tasks.clone(), reported: 0 }
    }
}

/// One part of a gauge that adds up numbers of tasks. Dropping it subtracts that part.
pub(crate) struct TaskGauge {
    gauge: Gauge,
    /// The number that this part has added to the gauge.
    reported: usize,
}

impl TaskGauge {
    /// Returns one worker's part of the gauge of failing tasks.
    pub(crate) fn of_failing_tasks(group: &Group) -> Self {
        Self { gauge: gauge(FAILING_TASKS, group, None), reported: 0 }
    }

    #[expect(clippy::cast_precision_loss, reason = "a count of tasks is far below 2^53")]
    pub(crate) fn set(&mut self, count: usize) {
        if count != self.reported {
            self.gauge.increment(count as f64 - self.reported as f64);
            self.reported = count;
        }
    }
}

impl Drop for TaskGauge {
    fn drop(&mut self) {
        self.set(0);
    }
}
