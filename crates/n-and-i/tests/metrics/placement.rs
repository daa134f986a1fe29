//! The gauges of a worker that balances by load.

use std::collections::BTreeSet;
use std::time::Duration;

use n_and_i::{Config, Peers, discover};
use n_and_i_test_support::manual::{Driver, INTERVAL, Time, Workers, config, partitioned};
use n_and_i_test_support::{Fault, Server, Sharing};

use crate::numbers::Numbers;
use crate::{LEASED, WORKERS, assert_is};

#[test]
fn gauges_report_the_load_and_the_hottest_partitions_until_the_worker_ends() {
    let (numbers, time) = (Numbers::new(), Time::default());
    let link = Server::on(time.clone()).link().with_views();
    let (peers, driver) = discover(link.clone(), time.clone(), partitioned().with_load_balancing());
    let mut driver = Driver::of(&time, driver);
    // Keep the worker from renewing, so that the gauges show their first values.
    link.plan([Fault::Hang]);
    numbers.during(|| driver.poll());
    assert!(numbers.gauges("n_and_i_hot_partition").into_values().all(f64::is_nan));
    for _second in 0..900 {
        for (partition, bytes) in (0..).zip([1_usize, 4, 0, 5]) {
            peers.handle().record_load(partition, bytes);
        }
        numbers.during(|| driver.run(Duration::from_secs(1)));
    }
    let read = |name| numbers.gauges(name).into_values().map(f64::round).collect::<Vec<_>>();
    let totals = || [read("n_and_i_load"), read("n_and_i_following_plan")].concat();
    assert!(numbers.gauges("n_and_i_hot_partition").keys().eq(["1", "2", "3"]));
    assert_eq!(read("n_and_i_hot_partition"), [3.0, 1.0, 0.0]);
    assert_eq!(read("n_and_i_hot_partition_load"), [5.0, 4.0, 1.0]);
    assert_eq!(totals(), [10.0, 1.0]);
    drop(driver);
    assert_eq!(totals(), [0.0, 0.0]);
    assert_eq!(read("n_and_i_hot_partition_load"), [0.0; 3]);
    assert!(read("n_and_i_hot_partition").into_iter().all(f64::is_nan));
}

#[test]
fn a_worker_that_has_slowed_down_is_counted_until_it_recovers() {
    let (numbers, time) = (Numbers::new(), Time::default());
    let registry = Server::on(time.clone()).registry();
    let config =
        Config::new("virtual", Duration::from_secs(5)).unwrap().with_partitions(8).unwrap();
    let start = || discover(registry.clone(), time.clone(), config.clone().with_load_balancing());
    let ((first, one), (second, other)) = (start(), start());
    let mut drivers = Driver::of(&time, async {
        futures_util::future::join(one, other).await;
    });
    for (amount, slow) in [(10, 0.0), (1, 1.0), (10, 0.0)] {
        for _second in 0..900 {
            for partition in 0..8 {
                first.handle().record_load(partition, amount);
                second.handle().record_load(partition, 10);
            }
            numbers.during(|| drivers.run(Duration::from_secs(1)));
        }
        assert_eq!(
            numbers.gauges("n_and_i_slow_workers").into_values().collect::<Vec<_>>(),
            [slow]
        );
    }
}

#[test]
fn the_gauges_of_two_balancing_workers_add_up_and_count_a_partition_that_is_too_hot() {
    let numbers = Numbers::new();
    let mut group = Workers::new(partitioned().with_load_balancing());
    group.registry = group.registry.with_views();
    (0..2).for_each(|_| numbers.during(|| group.join()));
    for _second in 0..900 {
        for handle in group.peers.iter().map(Peers::handle) {
            for partition in handle.status().partitions {
                handle.record_load(partition, if partition == 2 { 17 } else { 1 });
            }
        }
        numbers.during(|| group.pass(Duration::from_secs(1)));
    }
    let totals = || {
        let names = ["n_and_i_load", "n_and_i_following_plan", "n_and_i_too_hot_partitions"];
        names.map(|name| numbers.gauge(name).round()).to_vec()
    };
    assert_eq!(totals(), [20.0, 2.0, 1.0]);
    group.drivers.clear();
    assert_eq!(totals(), [0.0; 3]);
}

#[test]
fn a_gauge_counts_partitions_that_no_worker_has_room_for_until_the_last_worker_ends() {
    let numbers = Numbers::new();
    let mut group = Workers::new(partitioned().with_max_partitions(1).unwrap());
    let read = || numbers.gauge("n_and_i_partitions_without_room");
    numbers.during(|| {
        group.join();
        group.pass(Duration::ZERO);
        assert_is(read(), 0.0);
        group.pass(6 * INTERVAL);
        assert_is(read(), 3.0);

        // A worker that starts or ends resets the gauge, even if it never joins the group.
        let cut = group.registry.server().link();
        cut.cut();
        group.join_through(cut.clone());
        group.pass(INTERVAL);
        assert_is(read(), 3.0);

        (0..2).for_each(|_| group.join());
        group.pass(6 * INTERVAL);
        assert_is(read(), 1.0);
        cut.restore();
        group.pass(6 * INTERVAL);
        assert_is(read(), 0.0);

        drop(group.drivers.pop());
        group.pass(6 * INTERVAL);
        assert_is(read(), 1.0);
        group.drivers.clear();
        assert_is(read(), 0.0);
    });
}

#[test]
fn a_stopped_worker_leaves_the_gauges_while_its_driver_still_serves_lookups() {
    let config = partitioned().with_load_balancing().with_address("a:80").unwrap();
    let (numbers, mut group) = (Numbers::new(), Workers::new(config));
    group.registry = group.registry.with_views();
    numbers.during(|| {
        group.join();
        group.pass(6 * INTERVAL);
    });
    let read = || numbers.each(["n_and_i_following_plan", WORKERS]);
    assert_eq!(read(), [1.0, 1.0]);
    // The second call forces the stop.
    (0..2).for_each(|_| group.peers[0].stop());
    group.pass(INTERVAL);
    assert_eq!(read(), [0.0, 0.0]);
}

#[test]
fn the_metrics_of_partitions_limits_and_load_balancing_exist_only_with_them() {
    fn names<S: Sharing>(config: Config<S>) -> BTreeSet<String> {
        let numbers = Numbers::new();
        let mut group = Workers::new(config);
        numbers.during(|| {
            group.join();
            group.pass(LEASED);
            drop(group);
        });
        assert!(
            numbers.names().iter().eq(numbers.described().keys()),
            "each metric must have a help text"
        );
        numbers.names()
    }
    let added = |before: &BTreeSet<String>, after: &BTreeSet<String>| {
        let names = after.difference(before).map(|name| name.trim_start_matches("n_and_i_"));
        names.collect::<Vec<_>>().join(" ")
    };
    let plain = names(partitioned());
    assert_eq!(added(&names(config()), &plain), "unreachable_peers");
    let limited = names(partitioned().with_max_partitions(4).unwrap());
    assert_eq!(added(&plain, &limited), "partitions_without_room");
    assert_eq!(
        added(&plain, &names(partitioned().with_load_balancing())),
        "following_plan hot_partition hot_partition_load load moves_total slow_workers \
         too_hot_partitions"
    );
}
