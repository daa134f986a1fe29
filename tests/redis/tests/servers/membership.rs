//! Tests that a group rebalances when workers join, leave and crash.

use std::time::Duration;

use n_and_i::{Change, Config, Reason};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing, eventually_async};

/// Returns a configuration with a wide gap, which tolerates delays on a busy machine.
fn config_with_interval_ms(milliseconds: u64) -> Config {
    let config = Config::new("membership", Duration::from_millis(milliseconds)).unwrap();
    config.with_gap(0.4).unwrap()
}

#[tokio::test]
async fn a_group_with_pairs_rebalances_after_a_join_a_leave_and_a_crash() {
    follows_every_change(config_with_interval_ms(250)).await;
}

#[tokio::test]
async fn a_partitioned_group_rebalances_after_a_join_a_leave_and_a_crash() {
    // With 60 partitions, each change of membership below changes every worker's assignment.
    follows_every_change(config_with_interval_ms(250).with_partitions(60).unwrap()).await;
}

async fn follows_every_change<S: Sharing>(config: Config<S>) {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let mut group = Group::of(&config);
    for _ in 0..5 {
        group.join(S::registry(registry.clone()), &config);
    }
    assert_eq!(group.settled().await.len(), 5);

    group.join(S::registry(registry.clone()), &config);
    assert_eq!(group.settled().await.len(), 6);

    let seen = group.leave(2).await;
    // The reason is usually `Stopped`, but on a busy machine the lease may have ended before.
    assert!(seen.last().is_some_and(|last| last.reason().is_some()), "{seen:?}");
    assert_eq!(group.settled().await.len(), 5);

    group.crash(0).await;
    assert_eq!(group.settled().await.len(), 4);

    // Every worker starts idle, and never sees the same change twice in a row.
    for worker in group.workers() {
        let seen = group.seen(worker);
        assert_eq!(seen[0].reason(), Some(Reason::Starting), "{seen:?}");
        // A slow consumer misses the idle change between two leases on the same tasks, but their
        // tokens differ.
        let owned =
            |change: &Change<S>| change.lease().map(|lease| (lease.to_string(), lease.token()));
        assert!(seen.windows(2).all(|two| owned(&two[0]) != owned(&two[1])), "{seen:?}");
    }
    group.check();

    // The workers share one connection, and the other is this test's own. If the crashed worker had
    // a request in flight, a third may still be closing.
    eventually_async("one connection is left", || {
        let clients: String = server.command(&["CLIENT", "LIST", "TYPE", "normal"]);
        (clients.lines().count() == 2).then_some(())
    })
    .await;
}
