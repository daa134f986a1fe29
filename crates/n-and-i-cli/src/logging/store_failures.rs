//! Remembers when the log last showed a failure of the store.
//!
//! The worker's status cannot be used for this. It may forget a brief failure before anybody has
//! read it, and it does not know which failures were suppressed in the log.

use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The messages of the events that report a store failure. Matching on their text is safe, because
/// a log message never changes once it has been released.
const MESSAGES: [&str; 3] = ["registration failed", "waiting for Redis", "waiting for PostgreSQL"];

static LATEST: Mutex<Option<Instant>> = Mutex::new(None);

#[cfg(unix)]
pub(crate) fn latest() -> Option<Instant> {
    *LATEST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A layer that records the time of each store failure. It must be behind the same filters as the
/// log, so that it sees only the events that are actually logged.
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
