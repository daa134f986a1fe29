//! An in-memory registry in virtual time.

use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_lite::future::Boxed;
use n_and_i::{Instant, MemoryRegistry, ServerTime};

use super::Link;

/// The server's time at the origin of the test's clock, in microseconds.
const EPOCH: u64 = 1_800_000_000_000_000;

/// A test's clock, as servers and links use it: [manual](crate::manual::Time), or Tokio's.
pub trait Clock: Send + Sync + 'static {
    /// Returns the time.
    fn reading(&self) -> Instant;

    /// Waits for this long.
    fn delay(&self, duration: Duration) -> Boxed<()>;

    /// Stalls the driver when it next reads this clock.
    fn stall_at_next_reading(&self) {
        panic!("only the manual clock can stall a driver");
    }
}

/// An in-memory registry that can restart without its data, and whose clock can step. Clones are
/// the same server.
#[derive(Clone)]
pub struct Server<R = MemoryRegistry> {
    pub(super) clock: Arc<dyn Clock>,
    ahead_millis: Arc<AtomicI64>,
    data: Arc<Mutex<R>>,
}

impl<R: Clone> Server<R> {
    pub(super) fn of(registry: R, clock: impl Clock) -> Self {
        let data = Arc::new(Mutex::new(registry));
        Self { clock: Arc::new(clock), ahead_millis: Arc::default(), data }
    }

    /// Returns the registry behind the links, which has every capability and no faults. After a
    /// restart, the result still refers to the old data.
    pub fn registry(&self) -> R {
        self.data.lock().unwrap().clone()
    }
}

impl Server {
    /// Starts an empty server whose clock runs with this one.
    pub fn on(clock: impl Clock) -> Self {
        let server = Self::of(MemoryRegistry::new(), clock);
        server.restart();
        server
    }

    /// Returns a new connection, with its own faults.
    pub fn link(&self) -> Link {
        Link::new(self.clone())
    }

    /// Loses all data.
    pub fn restart(&self) {
        // Give the registry's clock a copy of the server without its data. Otherwise the registry
        // would hold a reference to itself, and never be freed.
        let clock = Self { data: Arc::default(), ..self.clone() };
        *self.data.lock().unwrap() = MemoryRegistry::with_clock(move || clock.time());
    }

    /// Returns the time on the server's clock.
    pub fn time(&self) -> ServerTime {
        let micros = EPOCH + self.clock.reading().as_nanos() / 1_000;
        let ahead = 1_000 * self.ahead_millis.load(Ordering::Relaxed);
        ServerTime::from_micros(micros.saturating_add_signed(ahead))
    }

    /// Sets the server's clock forward, or back.
    pub fn step_clock(&self, millis: i64) {
        self.ahead_millis.fetch_add(millis, Ordering::Relaxed);
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("time", &self.time()).finish_non_exhaustive()
    }
}
