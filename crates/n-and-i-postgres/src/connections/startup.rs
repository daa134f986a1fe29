//! Waits for a server that is not ready when the service starts.

use std::time::{Duration, Instant};

use async_io::Timer;

use super::template::Template;
use crate::TARGET;
use crate::error::ConnectError;

/// How often a new attempt starts.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// How long the first connection may take without a warning.
const SLOW_START: Duration = Duration::from_secs(3);
/// How often to repeat the warning while the server is unavailable.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Repeats `attempt` until it succeeds or fails with a permanent error.
pub(crate) async fn retry_while_transient<T, F: Future<Output = Result<T, ConnectError>>>(
    template: &Template,
    attempt: impl Fn() -> F,
) -> Result<T, ConnectError> {
    let started = Instant::now();
    let mut last_warning: Option<Instant> = None;
    loop {
        let retry = Timer::after(RETRY);
        let error = match attempt().await {
            Err(error) if error.is_transient() => error,
            answer => return answer,
        };
        let may_be_slow = error.is_timeout() && started.elapsed() < SLOW_START;
        if !may_be_slow && last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            let address = template.address();
            let error = n_and_i::wire::shortened(error.to_string());
            tracing::warn!(target: TARGET, address, %error, "waiting for PostgreSQL");
            last_warning = Some(Instant::now());
        }
        retry.await;
    }
}
