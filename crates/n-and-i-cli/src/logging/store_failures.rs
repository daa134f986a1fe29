//! Remembers when the log last showed a failure of the store.
//!
//! The worker's status would not do: it forgets a brief failure before anybody has read it, and
//! does not know which failures the log has held back.

use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Released messages never change.
const MESSAGES: [&str; 3] = ["registration failed", "waiting for Redis", "waiting for PostgreSQL"];

static LATEST: Mutex<Option<Instant>> = Mutex::new(None);

#[cfg(unix)]
pub(crate) fn latest() -> Option<Instant> {
    *LATEST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A layer that must sit behind the same filters as the log.
pub(super) struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if !matches!(*event.metadata().level(), Level::ERROR | Level::WARN) {
            return;
        }
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" && MESSAGES.contains(&format!("{value:?}").as_str()) {
                *LATEST.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            }
        });
    }
}
