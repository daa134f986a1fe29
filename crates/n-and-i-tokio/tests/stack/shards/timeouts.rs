//! A hung save leaves time for further ones, and a slow save gets the time that it needs.

use std::time::Duration;

use n_and_i_test_support::Server;
use n_and_i_test_support::paused::pass;
use n_and_i_tokio::Shards;
use tokio::time::Instant;

use super::{Replica, Storage, increment};

/// Stops a worker while its storage swallows calls, and asserts that its write is saved. After the
/// fault, and before it, a call takes `latency`. Returns how long the stop took.
async fn stop_while_swallowed(
    seconds: f64,
    latency: f64,
    configure: impl FnOnce(Shards<u64>) -> Shards<u64>,
) -> Duration {
    let storage = Storage::default();
    storage.set(|stored| stored.latency = latency);
    let replica = Replica::start_with(&Server::new().link(), &storage, 1, configure);
    pass(40.0).await;
    increment(&replica.shard().await).unwrap();
    let began = Instant::now();
    replica.handle.stop();
    if seconds > 0.0 {
        storage.set(|stored| stored.latency = 1e6);
        pass(seconds).await;
        storage.set(|stored| stored.latency = latency);
    }
    replica.result.await.unwrap().unwrap();
    assert_eq!(storage.total(), 1);
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn two_hung_saves_leave_time_for_a_third() {
    for seconds in [11.0, 16.0] {
        stop_while_swallowed(seconds, 0.0, |shards| shards).await;
        let periodic = |shards: Shards<u64>| shards.with_save_interval(Duration::from_secs(1));
        stop_while_swallowed(seconds, 0.0, periodic).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_save_is_not_cut_short() {
    assert_eq!(stop_while_swallowed(0.0, 9.5, |shards| shards).await.as_secs(), 9);
}

#[tokio::test(start_paused = true)]
async fn a_save_that_is_known_to_be_slow_gets_its_time_after_a_hang() {
    // One save of 7 s has succeeded before the stop, and no other is running.
    let periodic = |shards: Shards<u64>| shards.with_save_interval(Duration::from_secs(12));
    assert_eq!(stop_while_swallowed(1.0, 7.0, periodic).await.as_secs(), 17);
}

#[tokio::test(start_paused = true)]
async fn the_timeout_can_be_shorter_or_longer() {
    let short = |shards: Shards<u64>| shards.with_save_timeout(Duration::from_secs(1));
    assert!(stop_while_swallowed(11.0, 0.0, short).await < Duration::from_millis(12_500));
    let long = |shards: Shards<u64>| shards.with_save_timeout(Duration::from_secs(18));
    assert_eq!(stop_while_swallowed(0.0, 15.0, long).await.as_secs(), 15);
}

#[tokio::test(start_paused = true)]
async fn one_failed_save_does_not_hold_a_rebalance_back_for_a_long_save_interval() {
    let (link, storage) = (Server::new().link(), Storage::default());
    let hourly = |shards: Shards<u64>| shards.with_save_interval(Duration::from_hours(1));
    let _first = Replica::start_with(&link, &storage, 2, hourly);
    pass(60.0).await;
    // The renewals fail, which starts saves, and those fail too.
    tokio::join!(link.cut_for(4.0), storage.go_away_for(8.0));
    assert!(!storage.set(|stored| stored.saves.is_empty()));

    let second = Replica::start(&link, &storage, 2);
    pass(20.0).await;
    assert_eq!(second.handle.status().partitions.len(), 1);
}
