//! Tests workers whose terms differ from those of their group.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, Members, RedisServer, eventually_async};
use n_and_i_tokio::discover;

/// Returns a configuration with a wide gap, which tolerates delays on a busy machine.
fn config(milliseconds: u64) -> Config {
    let config = Config::new("terms", Duration::from_millis(milliseconds)).unwrap();
    config.with_gap(0.4).unwrap()
}

/// After Redis has lost its data, the first worker to register sets the group's terms. A worker
/// that was refused before must not win that race.
#[tokio::test]
async fn a_worker_that_was_refused_does_not_take_over_an_emptied_server() {
    let server = RedisServer::start();
    let registry = RedisRegistry::connect(server.url()).await.unwrap();
    let (right, wrong) = (config(500), config(300));
    let mut group = Group::of(&right);
    for _ in 0..3 {
        group.join(registry.clone(), &right);
    }
    group.settled().await;
    let mut intruder = Group::of(&wrong);
    let peers = discover(registry.clone(), wrong.clone()).unwrap();
    let handle = peers.handle();
    eventually_async("it is refused", || handle.last_error()).await;
    for _ in 0..8 {
        let tokens: Vec<_> = group.settled().await.iter().map(n_and_i::Lease::token).collect();
        server.command::<()>(&["FLUSHALL"]);
        for (worker, token) in tokens.into_iter().enumerate() {
            group.owns_after(worker, token).await;
        }
    }
    assert!(handle.last_error().is_some());
    drop(peers);
    // Once the others are gone, the group is free.
    for worker in 0..3 {
        group.leave(worker).await;
    }
    intruder.join(registry, &wrong);
    intruder.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_worker_does_not_block_a_change_of_parameters() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let [before, after] = [4, 7].map(|count| config(500).with_partitions(count).unwrap());
    let (mut old, mut new) = (Members::of(&before), Members::of(&after));
    let (kept, consumer) = old.join(discover(registry.clone(), before).unwrap());
    tokio::spawn(consumer);
    old.settled();
    old.handle(kept).force_drain().unwrap();
    old.idle(kept);
    tokio::spawn(new.join(discover(registry, after).unwrap()).1);
    new.settled();
}
