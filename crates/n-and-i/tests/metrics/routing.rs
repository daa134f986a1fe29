//! The gauge of peers that cannot be reached.

use std::time::Duration;

use futures_util::FutureExt;
use n_and_i::{Registry, gateway};
use n_and_i_test_support::Server;
use n_and_i_test_support::manual::{Driver, INTERVAL, Time, partitioned};

use crate::numbers::Numbers;

/// Returns the drivers of a worker and a gateway, and the gateway.
fn start(
    registry: impl Registry<n_and_i::Partitions> + Clone,
    time: &Time,
) -> (Driver, n_and_i::Gateway) {
    let config = partitioned().with_address("a:80").unwrap();
    let (peers, owner) = n_and_i::discover(registry.clone(), time.clone(), config);
    let (gateway, lookups) = gateway(registry, time.clone(), partitioned());
    let drivers = Driver::of(time, async move {
        let _membership = peers;
        futures_util::future::join(owner, lookups).await;
    });
    (drivers, gateway)
}

#[test]
fn a_gauge_counts_an_unreachable_peer_until_it_answers_or_the_gateway_ends() {
    let (numbers, time) = (Numbers::new(), Time::default());
    let (mut drivers, gateway) = start(Server::on(time.clone()).registry(), &time);
    let read = || numbers.gauges("n_and_i_unreachable_peers").into_values().collect::<Vec<_>>();
    numbers.during(|| drivers.run(3 * INTERVAL));
    assert_eq!(read(), [0.0]);
    // The first poll asks for a refresh.
    assert!(gateway.refresh_owners().now_or_never().is_none());
    drivers.run(Duration::from_secs(1));
    let peer = gateway.owner_of(&0).now_or_never().unwrap().unwrap().unwrap();
    let fail_for_a_minute = |drivers: &mut Driver| {
        for _second in 0..60 {
            gateway.record_unreachable(&peer);
            drivers.run(Duration::from_secs(1));
        }
    };

    fail_for_a_minute(&mut drivers);
    assert_eq!(read(), [1.0]);
    gateway.record_reachable(&peer);
    drivers.poll();
    assert_eq!(read(), [0.0]);
    fail_for_a_minute(&mut drivers);
    assert_eq!(read(), [1.0]);
    drop(drivers);
    assert_eq!(read(), [0.0]);
}
