//! The changes that a consumer receives during a rebalance in the legacy protocol.

use std::ops::DerefMut;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use n_and_i::{DrainWindow, Handle, Instant, Lease, LookupError, Partitions, Peers};
use n_and_i_test_support::manual::{
    DRAINED, Driver, INTERVAL, Protocol, Time, change, partitioned, poll_change, start_with,
};
use n_and_i_test_support::{Fault, Link};

/// A worker that is alone and owns everything, half an interval after its third registration.
fn alone() -> (Time, Link, Driver, Peers<Partitions>, Lease<Partitions>) {
    let (time, registry, mut driver, mut peers) = start_with(partitioned(), Protocol::Legacy);
    driver.run(INTERVAL * 5 / 2);
    let lease = change(&mut peers).lease().unwrap();
    assert_eq!(lease.to_string(), "partitions 0-3");
    (time, registry, driver, peers, lease)
}

/// So many others register in each of the next intervals, in which ours learns of those before.
fn joined(registry: &Link, driver: &mut Driver, others: &[u128]) {
    for &others in others {
        registry.register_others(others);
        driver.run(INTERVAL);
    }
}

/// Whether it is, when polled now.
fn is_ready<F: Future>(future: &mut Pin<impl DerefMut<Target = F>>) -> bool {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn a_worker_keeps_its_lease_on_the_partitions_that_a_newcomer_does_not_take() {
    let (time, registry, mut driver, mut peers, whole) = alone();
    joined(&registry, &mut driver, &[1]);
    let change = change(&mut peers);
    let lease = change.lease().unwrap();
    assert_eq!((change.to_string().as_str(), lease.partitions()), ("partitions 0-1", &[0, 1][..]));
    assert!(lease.is_live() && lease.owns_partition(1) && !lease.owns_partition(2));
    for key in ["a", "b", "c", "d", "e", "f"] {
        let partition = partitioned().partition_of(key);
        assert_eq!(lease.owns_key(key), partition < 2, "{key} is in {partition}");
    }

    // What was lost is so for good, whatever is renewed later.
    let window = change.drain_window().unwrap();
    assert_eq!(window.deadline(), DRAINED);
    assert_eq!(time.reading(), Instant::from_elapsed(INTERVAL * 7 / 2));
    assert!(!whole.is_live() && whole.may_finish() && window.is_open());
    assert_eq!(whole.drain_window().deadline(), window.deadline());
    driver.run(INTERVAL / 2);
    assert!(!whole.may_finish() && !window.is_open());
    assert!(lease.is_live() && lease.may_finish());
}

#[test]
fn with_the_legacy_protocol_a_lookup_fails_even_for_a_key_that_the_worker_owns() {
    let (_time, _registry, _driver, peers, _lease) = alone();
    let owner = futures_lite::future::block_on(peers.handle().owner_of(&1));
    assert!(matches!(owner, Err(LookupError::NoView { registry: "link" })), "{owner:?}");
}

#[test]
fn no_change_is_emitted_while_the_partitions_stay_the_same() {
    let (_time, registry, mut driver, mut peers, _) = alone();
    joined(&registry, &mut driver, &[1]);
    let lease = change(&mut peers).lease().unwrap();
    // The share rests on other pairs, and then on one.
    joined(&registry, &mut driver, &[1, 1, 1]);
    assert!(poll_change(&mut peers).is_pending() && lease.is_live());
}

#[test]
fn gaining_partitions_replaces_the_lease_without_a_drain() {
    let (_time, registry, mut driver, mut peers, _) = alone();
    joined(&registry, &mut driver, &[2]);
    let less = change(&mut peers).lease().unwrap();
    assert_eq!(less.partitions(), [0]);
    joined(&registry, &mut driver, &[1, 1]);
    let grown = change(&mut peers);
    assert!(grown.drain_window().is_none());
    let grown = grown.lease().unwrap();
    assert_eq!(grown.partitions(), [0, 1]);
    assert!(grown.token() > less.token());

    // No new work under the old lease, but what it began may be finished as long as its tasks
    // are owned.
    assert!(!less.is_live() && grown.is_live());
    joined(&registry, &mut driver, &[1]);
    assert!(poll_change(&mut peers).is_pending() && less.may_finish());
    assert_eq!(less.drain_window().deadline(), grown.drain_window().deadline());

    joined(&registry, &mut driver, &[2]);
    assert_eq!(change(&mut peers).to_string(), "partitions 0");
    let deadline = grown.drain_window().deadline();
    joined(&registry, &mut driver, &[2]);
    assert_eq!(grown.drain_window().deadline(), deadline);
    assert_eq!(less.drain_window().deadline(), deadline);
}

#[test]
fn merged_changes_keep_the_first_drain_deadline() {
    for (is_read, drained) in [(true, Some(DRAINED)), (false, None)] {
        let (_time, registry, mut driver, mut peers) = start_with(partitioned(), Protocol::Legacy);
        driver.run(INTERVAL * 5 / 2);
        assert!(!is_read || change(&mut peers).lease().is_some());
        // Less, then more.
        joined(&registry, &mut driver, &[2, 1, 1]);
        let grown = change(&mut peers);
        assert_eq!(grown.to_string(), "partitions 0-1");
        assert_eq!(grown.drain_window().map(DrainWindow::deadline), drained);
    }
}

#[test]
fn lease_waiters_finish_on_a_rebalance_an_expiry_or_a_drop_but_not_on_a_renewal() {
    type Happens<'a> = &'a dyn Fn(&Link, &mut Driver);
    let cases: [(&str, Happens<'_>); 3] = [
        ("rebalancing", &|registry, driver| joined(registry, driver, &[1])),
        ("expired", &|registry, driver| {
            registry.plan([Fault::Hang]);
            driver.run(INTERVAL * 3 / 2);
        }),
        ("renewed", &|_, driver| driver.run(INTERVAL)),
    ];
    for (name, happens) in cases {
        let (_time, registry, mut driver, peers, lease) = alone();
        let mut waits = [Box::pin(lease.ended()), Box::pin(lease.ended())];
        let mut pause = Box::pin(lease.pause(10 * INTERVAL));
        assert_eq!(waits.each_mut().map(is_ready), [false; 2], "{name}");
        assert!(!is_ready(&mut pause), "{name}");
        happens(&registry, &mut driver);
        assert_eq!(waits.each_mut().map(is_ready), [name != "renewed"; 2], "{name}");
        assert_eq!(is_ready(&mut pause), name != "renewed", "{name}");
        drop(peers);
        assert!(is_ready(&mut Box::pin(lease.ended())), "{name}: the stream was dropped");
    }
}

#[test]
fn a_pause_lasts_its_full_duration_while_the_lease_is_live() {
    let (_time, _registry, mut driver, _peers, lease) = alone();
    let mut pause = pin!(lease.pause(2 * INTERVAL));
    assert!(!is_ready(&mut pause));
    driver.run(INTERVAL.mul_f64(1.99));
    assert!(!is_ready(&mut pause));
    driver.run(INTERVAL.mul_f64(0.01));
    assert!(is_ready(&mut pause) && lease.is_live());
}

#[test]
fn waiting_for_a_drain_window_to_close_counts_suspended_time() {
    let (time, registry, mut driver, mut peers, _) = alone();
    joined(&registry, &mut driver, &[1]);
    let change = change(&mut peers);
    let window = change.drain_window().unwrap();
    assert_eq!(window.remaining(), Duration::from_micros(4_437_500));
    let mut closed = pin!(window.closed());
    assert!(!is_ready(&mut closed));
    pass(&time, INTERVAL / 4);
    assert!(!is_ready(&mut closed));
    // The timers do not count this.
    time.suspend(INTERVAL / 4);
    assert!(!window.is_open() && !is_ready(&mut closed));
    pass(&time, INTERVAL / 4);
    assert!(is_ready(&mut closed));
}

/// While nobody runs.
fn pass(time: &Time, mut duration: Duration) {
    while !duration.is_zero() {
        duration -= time.advance(duration);
    }
}

#[test]
fn dropping_the_stream_wakes_nobody_under_a_lock() {
    struct Stops(Handle);
    impl Wake for Stops {
        fn wake(self: Arc<Self>) {
            self.0.stop();
        }
    }
    let (_time, _registry, _driver, peers, lease) = alone();
    let waker = Waker::from(Arc::new(Stops(peers.handle())));
    let mut ended = Box::pin(lease.ended());
    assert!(ended.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    let (dropped, is_dropped) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        drop(peers);
        dropped.send(()).unwrap();
    });
    is_dropped.recv_timeout(Duration::from_secs(60)).expect("it hangs");
    assert!(is_ready(&mut ended));
}
