//! Loops that come back to `next` when another worker already has their tasks.

use std::time::Duration;

use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_test_support::{Log, Server, Sharing};
use n_and_i_tokio::{Config, Peers};
use tokio::time::{advance, interval};
use tracing::subscriber::set_default;

use super::{next_lease, read_to_end};
use crate::fixtures::spawn::spawn_boxed;

const READ_LATE: &str = "change was read late";
const PERIOD: Duration = Duration::from_secs(30);

/// What a loop over `next` does between two checks of its lease.
#[derive(Clone, Copy)]
enum Round {
    /// Waits as we advise.
    Pause,
    /// Waits for Tokio's `interval`, which does not end with the lease.
    Tick,
    /// Works through many tasks without a check.
    Batch,
}

async fn consume<S>(mut peers: Peers<S>, round: Round) {
    while let Some(change) = peers.next().await {
        let Some(lease) = change.lease() else { continue };
        let mut ticks = interval(PERIOD);
        while lease.is_live() {
            match round {
                Round::Pause => lease.pause(PERIOD).await,
                Round::Tick => _ = ticks.tick().await,
                Round::Batch => pass(45.0).await,
            }
        }
    }
}

/// Lets a second worker join early in a round of the first, and counts the warnings.
async fn warnings_in_a_rebalance<S: Sharing>(config: Config<S>, round: Round) -> usize {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let server = Server::new();
    spawn_boxed(consume(join(S::registry(server.link()), config.clone()), round));
    pass(15.0).await;
    let mut newcomer = join(S::registry(server.link()), config);
    next_lease(&mut newcomer).await;
    spawn_boxed(read_to_end(newcomer));
    pass(120.0).await;
    log.count(READ_LATE)
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_misses_its_drain_deadline_warns_once() {
    for round in [Round::Tick, Round::Batch] {
        assert_eq!(warnings_in_a_rebalance(pairs("feeds"), round).await, 1);
        assert_eq!(warnings_in_a_rebalance(partitions(4), round).await, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_waits_with_pause_is_not_late() {
    assert_eq!(warnings_in_a_rebalance(pairs("feeds"), Round::Pause).await, 0);
    assert_eq!(warnings_in_a_rebalance(partitions(4), Round::Pause).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_routes_requests_is_warned_of_a_late_read_too() {
    let config = partitions(4).with_address("10.0.0.7:80").unwrap();
    assert_eq!(warnings_in_a_rebalance(config, Round::Batch).await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_loop_of_a_frozen_process_is_not_late() {
    async fn check<S: Sharing>(config: Config<S>) {
        let log = Log::default();
        let _logging = set_default(log.clone());
        spawn_boxed(consume(join(S::registry(Server::new().link()), config), Round::Pause));
        pass(30.0).await;
        // The clock jumps, and no task runs meanwhile.
        advance(Duration::from_secs(60)).await;
        pass(60.0).await;
        assert!(log.count("lease expired") > 0);
        assert_eq!(log.count(READ_LATE), 0);
    }
    check(pairs("feeds")).await;
    check(partitions(4)).await;
}

#[tokio::test(start_paused = true)]
async fn the_loop_of_a_process_that_freezes_with_an_unread_gain_is_not_late() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let server = Server::new();
    let other = join(server.link(), partitions(4));
    let other_handle = other.handle();
    spawn_boxed(read_to_end(other));
    let mut peers = join(server.link(), partitions(4));
    pass(30.0).await;
    let lease = next_lease(&mut peers).await;
    other_handle.shutdown();
    lease.ended().await;

    advance(Duration::from_secs(60)).await;
    pass(0.1).await;
    assert!(peers.next().await.unwrap().drain_window().is_some());
    assert_eq!(log.count(READ_LATE), 0);
}
