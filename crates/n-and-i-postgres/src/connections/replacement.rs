//! Opens the successor of a connection that has reached the pool's `max_lifetime`.
//!
//! The old connection serves until its successor works, because credentials may have expired or the
//! server may be full. The registry has no runtime for a background task, so each request drives
//! the handshake for a short time.

use std::time::{Duration, Instant};

use futures_lite::future::Boxed;
use sqlx::PgConnection;

use crate::dialer::Dialer;
use crate::error::is_missing;
use crate::probe::probe;
use crate::timeout::{STEP, within};

/// The bounds of the time between attempts, which is otherwise the connection's lifetime.
const MIN_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_mins(1);

pub(super) type Attempt = Boxed<sqlx::Result<PgConnection>>;

/// The progress of a replacement.
#[derive(Default)]
pub(super) struct Replacement {
    /// An unfinished attempt that no request is driving.
    paused: Option<Attempt>,
    last_start: Option<Instant>,
}

impl Replacement {
    /// Returns the paused attempt, or a new one if a retry is due.
    pub(super) fn resume(&mut self, dialer: &Dialer, lifetime: Duration) -> Option<Attempt> {
        let retry = lifetime.clamp(MIN_RETRY, MAX_RETRY);
        if self.paused.is_some() || self.last_start.is_some_and(|start| start.elapsed() < retry) {
            return self.paused.take();
        }
        self.last_start = Some(Instant::now());
        let verified = verify(dialer.open());
        Some(Box::pin(async { within(STEP, "connection", verified).await.flatten() }))
    }

    pub(super) fn pause(&mut self, attempt: Attempt) {
        self.paused = Some(attempt);
    }
}

/// Rejects a connection that leads to a replica, or whose user lacks privileges.
async fn verify(opening: Attempt) -> sqlx::Result<PgConnection> {
    let mut connection = opening.await?;
    match probe(&mut connection).await {
        // The next request recreates a missing schema.
        Err(error) if !is_missing(&error) => Err(error),
        _ => Ok(connection),
    }
}
