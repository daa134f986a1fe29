//! Timeouts that work on every runtime.

use std::io;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use sqlx::Error;

/// The longest that a handshake, the schema setup or a statement may take.
pub(crate) const STEP: Duration = Duration::from_secs(10);

/// Runs `step` for at most `limit`. `awaited` says what we are waiting for, and appears in the
/// error, as in "no reply within 10s".
pub(crate) async fn within<T>(
    limit: Duration,
    awaited: &str,
    step: impl Future<Output = T>,
) -> Result<T, Error> {
    let expiry = async {
        Timer::after(limit).await;
        let message = format!("no {awaited} within {limit:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, message).into())
    };
    or(async { Ok(step.await) }, expiry).await
}
