//! Workers on Tokio's paused clock, for `#[tokio::test(start_paused = true)]`. Times are in
//! seconds.
//!
//! A test without faults needs only [`n_and_i_tokio::TestRegistry`].

use std::fmt::Debug;
use std::time::Duration;

use futures_lite::future::Boxed;
use n_and_i::{Config, Instant, Partitions, Peers, Registry, Runtime};
use n_and_i_tokio::{Tokio, discover_on};

use crate::{Clock, Ledger, Server};

/// Returns a group with pairs and an interval of five seconds.
pub fn pairs(name: &str) -> Config {
    Config::new(name, Duration::from_secs(5)).unwrap()
}

/// Returns the group `feeds` with partitions and an interval of five seconds.
pub fn partitions(count: i32) -> Config<Partitions> {
    pairs("feeds").with_partitions(count).unwrap()
}

/// Lets time pass.
pub async fn pass(seconds: f64) {
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
}

/// Starts a worker whose clock has an origin of its own.
pub fn join<S>(registry: impl Registry, config: Config<S>) -> Peers<S> {
    discover_on(Tokio::with_tokio_clock(), registry, config).unwrap()
}

impl Clock for Tokio {
    fn reading(&self) -> Instant {
        self.now()
    }

    fn delay(&self, duration: Duration) -> Boxed<()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

impl Server {
    /// Starts an empty server on Tokio's clock.
    #[expect(clippy::new_without_default, reason = "the clock is a choice")]
    pub fn new() -> Self {
        Self::on(Tokio::with_tokio_clock())
    }
}

impl<K: Ord + Clone + Debug> Ledger<K> {
    /// Returns how many tasks are served in the next `seconds`, and by whom. Fails on any violation
    /// so far.
    pub async fn served_within(&self, seconds: f64) -> (usize, Vec<usize>) {
        self.take_served();
        pass(seconds).await;
        self.take_served()
    }
}
