//! The gauges of a worker that balances by load.

use std::time::Duration;

use n_and_i::{Config, discover};
use n_and_i_test_support::Server;
use n_and_i_test_support::manual::{Driver, Time, partitioned};

use crate::numbers::Numbers;

#[test]
fn gauges_report_the_load_and_the_hottest_partitions_until_the_worker_ends() {
    let (numbers, time) = (Numbers::new(), Time::default());
    let registry = Server::on(time.clone()).registry();
    let (peers, driver) = discover(registry, time.clone(), partitioned().with_load_balancing());
    let mut driver = Driver::of(&time, driver);
    for _second in 0..900 {
        for (partition, bytes) in (0..).zip([1_usize, 4, 0, 5]) {
            peers.handle().record_load(partition, bytes);
        }
        numbers.during(|| driver.run(Duration::from_secs(1)));
    }
    let read = |name| numbers.gauges(name).into_values().map(f64::round).collect::<Vec<_>>();
    let totals = || [read("n_and_i_load"), read("n_and_i_following_plan")].concat();
    assert_eq!(read("n_and_i_hot_partition"), [3.0, 1.0, 0.0]);
    assert_eq!(read("n_and_i_hot_partition_load"), [5.0, 4.0, 1.0]);
    assert_eq!(totals(), [10.0, 1.0]);
    drop(driver);
    assert_eq!(totals(), [0.0, 0.0]);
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
fn a_gauge_counts_partitions_that_no_worker_has_room_for_until_the_worker_ends() {
    let (numbers, time) = (Numbers::new(), Time::default());
    let registry = Server::on(time.clone()).registry();
    let config = partitioned().with_max_partitions(1).unwrap();
    let total = f64::from(config.group().partitions().unwrap());
    let (_peers, driver) = discover(registry, time.clone(), config);
    let mut driver = Driver::of(&time, driver);
    let read =
        || numbers.gauges("n_and_i_partitions_without_room").into_values().collect::<Vec<_>>();
    numbers.during(|| driver.run(Duration::from_secs(60)));
    assert_eq!(read(), [total - 1.0]);
    numbers.during(|| drop(driver));
    assert_eq!(read(), [0.0]);
}
