//! Counts how the requests of the forwarding layer end, and logs some of those that fail.
//!
//! A failed request is logged only at `info`, because requests fail in a healthy group too, for
//! example when a handler is slow or a client disconnects. It is left to an alert on the metric to
//! decide whether too large a fraction of them fails.

use std::error::Error;
use std::sync::Mutex;

use crate::log_target::TARGET;
use crate::mutex::lock;
use crate::registry::causes;
use crate::telemetry::metrics::RequestMeter;
use crate::telemetry::requests::{OUTCOMES, RequestOutcome};
use crate::telemetry::throttle::Throttle;
use crate::worker::Handle;

/// Counts and logs the requests of one forwarding layer. Only `n-and-i-tower` uses this, and it is
/// not a stable interface.
#[expect(missing_debug_implementations, reason = "users do not see it")]
pub struct Requests {
    worker: Handle,
    meter: RequestMeter,
    /// Each outcome has its own log throttle, so that frequent disconnects by clients do not
    /// suppress the log events of other failures.
    throttles: [Mutex<Throttle>; OUTCOMES.len()],
}

impl Requests {
    /// Registers the request counters, each with the value zero.
    pub fn new(worker: &Handle) -> Self {
        let meter = RequestMeter::new(&worker.hub.group);
        Self { worker: worker.clone(), meter, throttles: Default::default() }
    }

    /// Counts a request. If the request failed, this also logs it, unless another request with the
    /// same outcome was logged recently.
    ///
    /// `address` is the address of the last owner that was found for the request's key, if that
    /// owner was another replica.
    pub fn record(
        &self,
        outcome: RequestOutcome,
        address: Option<&str>,
        error: Option<&dyn Error>,
    ) {
        self.meter.ended(outcome);
        if matches!(outcome, RequestOutcome::Local | RequestOutcome::Forwarded) {
            return;
        }
        let now = self.worker.hub.time.now();
        let Some(failures) = lock(&self.throttles[outcome as usize]).count(now) else { return };
        tracing::info!(
            target: TARGET,
            group = self.worker.hub.group.name(),
            outcome = OUTCOMES[outcome as usize],
            address,
            error = error.map(causes),
            failures,
            "request failed"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use n_and_i_core::Instant;
    use n_and_i_test_support::Log;

    use super::RequestOutcome::{Abandoned, Forwarded, Invalid, Local, NotExecuted, Unknown};
    use super::Requests;
    use crate::{Config, MemoryRegistry, Runtime, discover};

    struct StoppedClock;

    impl Runtime for StoppedClock {
        fn now(&self) -> Instant {
            Instant::from_nanos(0)
        }

        fn sleep(&self, _: Duration) -> impl Future<Output = ()> + Send {
            pending()
        }
    }

    /// The layer's own tests have the feature `metrics`. `.ci/run alone` runs this one without it.
    #[test]
    fn the_first_failure_of_each_outcome_is_logged_with_or_without_metrics() {
        let config = Config::new("rooms", Duration::from_secs(1)).unwrap();
        let (peers, _driver) = discover(MemoryRegistry::new(), StoppedClock, config);
        let requests = Requests::new(&peers.handle());
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());

        for outcome in [Local, Forwarded, Invalid, NotExecuted, Unknown, Abandoned] {
            requests.record(outcome, None, None);
            requests.record(outcome, None, None);
        }

        let expected = ["invalid", "not-executed", "unknown", "abandoned"]
            .map(|outcome| format!("INFO request failed failures=1 group=rooms outcome={outcome}"));
        assert_eq!(log.take_lines(), expected);
    }
}
