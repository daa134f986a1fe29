//! A database team's everyday operations, under running workers.

use std::time::{Duration, Instant};

use n_and_i::{Config, Partitions};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{
    FaultProxy, Group, Log, PostgresServer, eventually_async, retry_after_stall_async,
};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;

use super::connections::{proxied_pool_of, url};
use super::upgrade::RELEASED_SCHEMA;
use super::{Database, ask, execute, pool};

const INTERVAL: Duration = Duration::from_secs(1);

/// Starts a worker on each registry, and waits until they own all partitions.
pub(crate) async fn work(registries: &[PostgresRegistry], interval: Duration) -> Group<Partitions> {
    let config = Config::new("service", interval).unwrap().with_partitions(251).unwrap();
    let config = config.with_standby(Duration::ZERO);
    let mut group = Group::of(&config);
    for registry in registries {
        group.join(registry.clone(), &config);
    }
    group.settled().await;
    group
}

/// Waits for longer than a lease lasts, and fails if a worker has ever lost one.
async fn keeps_leases(group: &Group<Partitions>, interval: Duration) -> Result<(), String> {
    sleep(3 * interval).await;
    group.check();
    let changes =
        |worker| group.seen(worker).into_iter().skip_while(|change| change.lease().is_none());
    let loss = group.workers().into_iter().flat_map(changes).find_map(|change| change.reason());
    loss.map_or(Ok(()), |reason| Err(format!("a lease was lost: {reason:?}")))
}

fn resumed_in_time(reachable: Instant, interval: Duration) -> Result<(), String> {
    let delay = reachable.elapsed();
    if delay <= 3 * interval { Ok(()) } else { Err(format!("work resumed after {delay:?}")) }
}

async fn is_refused(group: &Group<Partitions>, cause: &str) {
    let error = || group.handle(0).last_error().filter(|error| error.to_string().contains(cause));
    eventually_async(cause, error).await;
    eventually_async("the lease ends", || group.lease(0).is_none().then_some(())).await;
}

#[tokio::test]
async fn nobody_works_on_a_fenced_server() {
    let (old, proxy, workers) = proxied_pool_of(1).await;
    let new = PostgresServer::start();
    execute(&pool(&new.url("postgres"), 1), &format!("CREATE DATABASE {}", old.name)).await;
    let running = work(&[PostgresRegistry::connect(&workers).await.unwrap()], INTERVAL).await;
    let fence = format!("ALTER DATABASE {} SET default_transaction_read_only = on", old.name);
    execute(&old.pool(1), &fence).await;
    old.end_sessions().await;

    let log = Log::default();
    let mut starting = Box::pin(PostgresRegistry::connect(&workers).with_subscriber(log.clone()));
    tokio::select! {
        ended = &mut starting => panic!("connect ended on a fenced server: {ended:?}"),
        _ = async {
            is_refused(&running, "fenced").await;
            eventually_async("a warning", || log.find("waiting for PostgreSQL")).await
        } => {}
    }
    proxy.redirect(new.port());
    let (mut group, config) = (running, Config::new("service", INTERVAL).unwrap());
    group.join(starting.await.unwrap(), &config.with_partitions(251).unwrap());
    group.settled().await;
    group.check();
}

#[tokio::test]
async fn workers_leave_a_replica_when_the_name_moves() {
    let mut primary = PostgresServer::start();
    execute(&pool(&primary.url("postgres"), 1), PostgresRegistry::SCHEMA).await;
    let replica = primary.start_replica();
    retry_after_stall_async("work resumes after a switchover", INTERVAL, async |interval| {
        let proxy = FaultProxy::start(primary.port());
        let registry = PostgresRegistry::connect(&pool(&url(&proxy, "postgres"), 10)).await;
        let group = work(&[registry.unwrap()], interval).await;
        proxy.redirect(replica.port());
        proxy.silence();
        is_refused(&group, "replica").await;
        // Imitate a promotion, after which the unlogged tables are empty.
        let empty = "TRUNCATE n_and_i.groups_1, n_and_i.workers_1";
        execute(&pool(&primary.url("postgres"), 1), empty).await;
        proxy.redirect(primary.port());
        let reachable = Instant::now();
        group.settled().await;
        resumed_in_time(reachable, interval)
    })
    .await;
}

#[tokio::test]
async fn a_saturated_pool_delays_neither_renewals_nor_reconnects() {
    retry_after_stall_async("a busy pool costs no lease", INTERVAL, async |interval| {
        let (_database, proxy, pool) = proxied_pool_of(1).await;
        let query = |pool| async move { execute(&pool, "SELECT pg_sleep(0.15)").await };
        let _queue: JoinSet<_> = (0..251).map(|_| query(pool.clone())).collect();
        let group = work(&[PostgresRegistry::connect(&pool).await.unwrap()], interval).await;
        proxy.silence();
        keeps_leases(&group, interval).await
    })
    .await;
}

#[tokio::test]
async fn workers_that_share_silent_connections_keep_their_leases() {
    retry_after_stall_async("silence costs no lease", 2 * INTERVAL, async |interval| {
        let (_database, proxy, pool) = proxied_pool_of(10).await;
        let registry = PostgresRegistry::connect(&pool).await.unwrap();
        let group = work(&vec![registry; 20], interval).await;
        proxy.silence();
        keeps_leases(&group, interval).await
    })
    .await;
}

/// Transaction 32,768 starts a page of the commit log, so it writes WAL although the tables are
/// unlogged.
#[tokio::test]
async fn an_absent_synchronous_standby_blocks_nothing_even_on_the_released_schema() {
    retry_after_stall_async("commits wait for no standby", INTERVAL, async |interval| {
        let server =
            PostgresServer::start_with(&["synchronous_standby_names=away", "autovacuum=off"]);
        let admin = pool(&server.url("postgres"), 1);
        let registry = PostgresRegistry::connect(&admin).await.unwrap();
        execute(&admin, "SET synchronous_commit = local").await;
        execute(&admin, RELEASED_SCHEMA).await;
        let group = work(&[registry.clone(), registry], interval).await;
        let advance = "DO $$ BEGIN WHILE txid_current() < 32764 LOOP COMMIT; END LOOP; END $$";
        execute(&admin, advance).await;
        let kept = keeps_leases(&group, interval).await;
        let waiting = "SELECT count(*)::text FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        assert_eq!(ask(&admin, waiting).await, "0");
        kept?;
        assert_eq!(ask(&admin, "SELECT (txid_current() > 32768)::text").await, "true");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn connect_warns_about_a_silent_address_and_recovers() {
    retry_after_stall_async("work starts after silence", 2 * INTERVAL, async |interval| {
        let ((_database, proxy, pool), log) = (proxied_pool_of(1).await, Log::default());
        proxy.silence_new(true);
        let connecting = PostgresRegistry::connect(&pool).with_subscriber(log.clone());
        let (registry, reachable) = tokio::join!(connecting, async {
            let event = eventually_async("a warning", || log.find("waiting for PostgreSQL")).await;
            assert!(event.fields["error"].contains("no connection within"), "{event:?}");
            proxy.silence_new(false);
            Instant::now()
        });
        work(&[registry.unwrap()], interval).await;
        resumed_in_time(reachable, interval)
    })
    .await;
}

#[tokio::test]
async fn workers_recreate_a_dropped_schema() {
    retry_after_stall_async("a dropped schema costs no lease", 2 * INTERVAL, async |interval| {
        let database = Database::new().await;
        let pool = database.pool(3);
        let group = work(&vec![PostgresRegistry::connect(&pool).await.unwrap(); 3], interval).await;
        // Lock in the workers' order, to avoid a deadlock.
        execute(&pool, "LOCK n_and_i.groups_1; DROP SCHEMA n_and_i CASCADE").await;
        keeps_leases(&group, interval).await
    })
    .await;
}
