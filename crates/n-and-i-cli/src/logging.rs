//! The log, on standard error.
//!
//! By default, each message appears at most once per [`PERIOD`], so that many workers with the same
//! problem do not flood the terminal. While the terminal UI is active, lines are buffered.

use std::collections::HashMap;
use std::env;
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Filter, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::escape;

/// The target of hints for new users. They are redundant at higher verbosity.
pub(crate) const NOTICE: &str = "n_and_i::notice";

/// How long repeats of a message are suppressed.
const PERIOD: Duration = Duration::from_secs(5);

/// Initializes logging from `-v`, or else `RUST_LOG`. The default is rate-limited notices, warnings
/// and errors.
pub(crate) fn start(verbosity: u8) {
    let asked = match verbosity {
        0 => from_environment(),
        1 => Some(levels(LevelFilter::INFO)),
        2 => Some(levels(LevelFilter::DEBUG)),
        _ => Some(levels(LevelFilter::TRACE)),
    };
    let throttle = if asked.is_none() { Some(Throttle::default()) } else { None };
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_writer(|| Output)
        .with_filter(throttle)
        .with_filter(asked.unwrap_or_else(|| levels(LevelFilter::WARN)));
    tracing_subscriber::registry().with(lines).init();
}

fn levels(own: LevelFilter) -> Targets {
    let notices = if own == LevelFilter::WARN { LevelFilter::INFO } else { LevelFilter::OFF };
    Targets::new()
        .with_default(LevelFilter::WARN.min(own))
        .with_target("n_and_i", own)
        // Hide sqlx's slow-statement warnings. The events of `n_and_i` report their consequences.
        .with_target("sqlx", LevelFilter::ERROR.min(own))
        .with_target(NOTICE, notices)
}

fn from_environment() -> Option<Targets> {
    let directives = env::var("RUST_LOG").ok().filter(|directives| !directives.is_empty())?;
    directives.parse()
        .inspect_err(|error| {
            let _ = writeln!(io::stderr(), "n-and-i: RUST_LOG is ignored, it is {directives:?} ({error}), must be such as debug or n_and_i=trace");
        })
        .ok()
}

/// Limits each message to one per [`PERIOD`], across all workers.
#[derive(Debug, Default)]
struct Throttle(Mutex<HashMap<Identifier, Instant>>);

impl<S: Subscriber> Filter<S> for Throttle {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let message = event.metadata().callsite();
        let is_due = last.get(&message).is_none_or(|at| at.elapsed() >= PERIOD);
        if is_due {
            last.insert(message, Instant::now());
        }
        is_due
    }
}

/// Lines buffered while the terminal UI is active, or `None` when it is not.
static HELD: Mutex<Option<String>> = Mutex::new(None);

fn held() -> MutexGuard<'static, Option<String>> {
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts buffering, so that log lines do not corrupt the terminal UI.
pub(crate) fn hold() {
    *held() = Some(String::new());
}

/// Returns the latest buffered line.
pub(crate) fn latest() -> Option<String> {
    held().as_ref()?.lines().last().map(str::to_owned)
}

/// Flushes the buffer and stops buffering.
pub(crate) fn release() {
    if let Some(lines) = held().take() {
        // If standard error is gone, there is nowhere else to write to.
        let _ = io::stderr().write_all(lines.as_bytes());
    }
}

struct Output;

impl Write for Output {
    /// Escapes and writes one log line. The formatter passes each line in a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = escape::line(text.trim_end_matches('\n')) + "\n";
        match &mut *held() {
            Some(lines) => lines.push_str(&text),
            #[cfg(unix)]
            None => crate::blocking::Blocking(io::stderr()).write_all(text.as_bytes())?,
            #[cfg(not(unix))]
            None => io::stderr().write_all(text.as_bytes())?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    struct Counter<'a>(&'a AtomicU32);

    impl<S: Subscriber> Layer<S> for Counter<'static> {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn repetitions_are_held_back() {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let counter = Counter(&COUNT).with_filter(Throttle::default());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(counter), || {
            for attempt in 1..=10 {
                tracing::error!(attempt, "registration failed");
            }
            assert_eq!(COUNT.load(Ordering::Relaxed), 1);
            tracing::warn!("lease expired");
            assert_eq!(COUNT.load(Ordering::Relaxed), 2);
        });
    }
}
