//! Opens a new connection to replace one that has reached the pool's `max_lifetime`.
//!
//! The old connection stays in use until the new one works, because connecting can fail: the
//! credentials may have expired, or the server may be full. The registry has no runtime on which to
//! spawn a background task, so each request polls the handshake for a short time.

use std::time::{Duration, Instant};

use futures_lite::future::Boxed;
use sqlx::PgConnection;

use crate::timeout::{STEP, within};

/// The time between two attempts is the pool's `max_lifetime`, clamped to these bounds.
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
    /// Returns the paused attempt, or a new one from `open` if a retry is due.
    pub(super) fn resume(
        &mut self,
        lifetime: Duration,
        open: impl FnOnce() -> Attempt,
    ) -> Option<Attempt> {
        let retry = lifetime.clamp(MIN_RETRY, MAX_RETRY);
        if self.paused.is_some() || self.last_start.is_some_and(|start| start.elapsed() < retry) {
            return self.paused.take();
        }
        self.last_start = Some(Instant::now());
        let opening = open();
        Some(Box::pin(async { within(STEP, "connection", opening).await.flatten() }))
    }

    pub(super) fn pause(&mut self, attempt: Attempt) {
        self.paused = Some(attempt);
    }
}
