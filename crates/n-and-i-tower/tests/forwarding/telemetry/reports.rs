//! Captures what layers report of their requests. The gRPC tests in `tests/grpc` use it too.

use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use n_and_i_test_support::Log;

/// The metrics and the events of one test, whose tasks must all run on one thread.
#[derive(Default)]
pub(crate) struct Reports {
    recorder: DebuggingRecorder,
    log: Log,
}

impl Reports {
    /// Captures until the result is dropped. Call it before any layer is created.
    pub(crate) fn capture(&self) -> impl Sized {
        let recording = metrics::set_default_local_recorder(&self.recorder);
        let logging = tracing::subscriber::set_default(self.log.clone());
        (recording, logging)
    }

    /// Returns how `n_and_i_requests_total` has grown since the previous call, in all layers
    /// together, such as `local=1 forwarded=2`.
    pub(crate) fn take_counts(&self) -> String {
        let mut counts = Vec::new();
        for (series, _, _, value) in self.recorder.snapshotter().snapshot().into_vec() {
            if series.key().name() == "n_and_i_requests_total"
                && let DebugValue::Counter(count @ 1..) = value
            {
                let outcome = series.key().labels().find(|label| label.key() == "outcome");
                counts.push(format!("{}={count}", outcome.unwrap().value()));
            }
        }
        counts.join(" ")
    }

    /// Returns the fields of each event `request failed` since the previous call.
    pub(crate) fn take_failures(&self) -> Vec<String> {
        let lines = self.log.take_lines();
        let fields = lines.iter().filter_map(|line| line.strip_prefix("INFO request failed "));
        fields.map(str::to_owned).collect()
    }
}
