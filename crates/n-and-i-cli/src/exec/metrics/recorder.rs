//! A metrics recorder that ignores the library's count of dropped work, because `exec` counts that
//! itself.
//!
//! The library counts each partition task that it cancels at the drain deadline. `exec` kills the
//! program just before that deadline, so it is a matter of timing whether any task is still left to
//! cancel. If both counted, one kill would sometimes be counted once by `exec`, and then again for
//! each of the program's partitions.

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::PrometheusRecorder;

use super::{TARGET, WORK_DROPPED};

pub(super) struct ExecRecorder(pub(super) PrometheusRecorder);

impl Recorder for ExecRecorder {
    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        // Register the counter even if the library's counts are discarded, so that the series
        // starts at zero.
        let counter = self.0.register_counter(key, metadata);
        if key.name() == WORK_DROPPED && metadata.target() != TARGET {
            Counter::noop()
        } else {
            counter
        }
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(key, metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.register_histogram(key, metadata)
    }

    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(name, unit, description);
    }
}
