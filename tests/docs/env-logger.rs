//! A service that logs only with `env_logger`, and whose worker warns as soon as it starts.
//! `.ci/outside` runs it in a project whose other dependencies do not connect `tracing` to `log`.

use std::future::pending;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use n_and_i::{Config, MemoryRegistry, Runtime, discover};

/// The program ends before any timer is due, and a real runtime would take time to build.
struct NoTimers;

impl Runtime for NoTimers {
    async fn sleep(&self, _duration: Duration) {
        pending().await
    }
}

fn main() {
    env_logger::builder().target(env_logger::Target::Stdout).init();
    let very_long_interval = Duration::from_secs(3600);
    let config = Config::new("feed-reader", very_long_interval).unwrap();
    let (_peers, driver) = discover(MemoryRegistry::new(), NoTimers, config);
    _ = pin!(driver).poll(&mut Context::from_waker(Waker::noop()));
}
