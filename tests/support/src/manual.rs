//! Workers without an executor: a test polls their drivers by hand, on a clock that moves only when
//! told.

mod driver;
mod time;
mod workers;

use std::fmt::Debug;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_lite::Stream;
use n_and_i::{Change, Config, Instant, Partitions, Peers, Reason, discover};

pub use driver::{Driver, Loop, Outcome, Run};
pub(crate) use time::stall;
pub use time::{Sleep, Time, on_stall};
pub use workers::Workers;

use crate::{Link, Server, Sharing};

/// The interval of [`config`].
pub const INTERVAL: Duration = Duration::from_secs(10);

/// The drain deadline of a lease that is granted 2.5 intervals after the start. It comes 1.5
/// intervals later, minus the allowance for clock drift.
pub const DRAINED: Instant = Instant::from_nanos(39_437_500_000);

/// Returns a group with pairs.
pub fn config() -> Config {
    let config = Config::new("virtual", INTERVAL).unwrap().with_prefix("p:").unwrap();
    config.with_worker_name("w").unwrap()
}

/// Returns the same group with four partitions.
pub fn partitioned() -> Config<Partitions> {
    config().with_partitions(4).unwrap()
}

/// Starts a worker with pairs, alone on a new server. Its driver has not been polled yet.
pub fn start() -> (Time, Link, Driver, Peers) {
    start_with(config())
}

/// Like [`start`], with any configuration.
pub fn start_with<S: Sharing>(config: Config<S>) -> (Time, Link, Driver, Peers<S>) {
    let time = Time::default();
    let registry = Server::on(time.clone()).link();
    let (peers, driver) = discover(S::registry(registry.clone()), time.clone(), config);
    let driver = Driver::of(&time, driver);
    (time, registry, driver, peers)
}

/// Enables hand-offs, and stops a lone worker whose consumer has nothing to finish. The next
/// planned fault applies to the worker's last message.
pub fn stop_with_hand_off<S: Debug>(registry: &Link, driver: &mut Driver, peers: &mut Peers<S>) {
    registry.enable_hand_offs();
    peers.stop();
    assert!(!driver.poll());
    assert_eq!(change(peers).reason(), Some(Reason::Stopped));
    assert!(poll_change(peers).is_pending());
}

/// Polls the stream of changes once.
pub fn poll_change<S>(peers: &mut Peers<S>) -> Poll<Option<Change<S>>> {
    poll_change_with(Waker::noop(), peers)
}

/// Polls the stream once, with this waker.
pub fn poll_change_with<S>(waker: &Waker, peers: &mut Peers<S>) -> Poll<Option<Change<S>>> {
    Pin::new(peers).poll_next(&mut Context::from_waker(waker))
}

/// Returns the change that must be ready now.
pub fn change<S: Debug>(peers: &mut Peers<S>) -> Change<S> {
    match poll_change(peers) {
        Poll::Ready(Some(change)) => change,
        other => panic!("{other:?} is no change"),
    }
}
