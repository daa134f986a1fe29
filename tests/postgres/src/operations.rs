//! A database team's everyday operations, under running workers.

use std::time::{Duration, Instant};

use n_and_i::{Config, RegistrationError};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{FaultProxy, Group, Log, PostgresServer, eventually_async};
use sqlx::postgres::PgPoolOptions;
use tokio::time::timeout;
use tracing::instrument::WithSubscriber;

use super::connections::{proxied_pool_of, url, warns_of};
use super::events::assert_documented;
use super::owner::Owner;
use super::upgrade::{DISK_FREED, DISK_FULL};
use super::{Database, ask, execute, pool};

#[tokio::test]
async fn a_fenced_server_renews_no_lease_and_admits_no_new_worker() {
    let (old, proxy, workers) = proxied_pool_of(1);
    let new = PostgresServer::start();
    execute(&pool(&new.url("postgres"), 1), &format!("CREATE DATABASE {}", old.name())).await;
    let config = Config::new("service", Duration::from_secs(1)).unwrap();
    let config = config.with_partitions(251).unwrap().with_standby(Duration::ZERO);
    let mut group = Group::of(&config);
    group.join(PostgresRegistry::connect(&workers).await.unwrap(), &config);
    group.settled().await;
    let fence = format!("ALTER DATABASE {} SET default_transaction_read_only = on", old.name());
    execute(&old.pool(1), &fence).await;
    old.end_sessions().await;

    let log = Log::default();
    let mut starting = Box::pin(PostgresRegistry::connect(&workers).with_subscriber(log.clone()));
    let refusal =
        || group.handle(0).last_error().filter(|error| error.to_string().contains("fenced"));
    tokio::select! {
        ended = &mut starting => panic!("connect ended on a fenced server: {ended:?}"),
        _ = async {
            eventually_async("the worker is refused", refusal).await;
            eventually_async("the lease ends", || group.lease(0).is_none().then_some(())).await;
            eventually_async("a warning", || log.find("waiting for PostgreSQL")).await
        } => {}
    }
    proxy.redirect(new.port());
    group.join(starting.await.unwrap(), &config);
    group.settled().await;
    group.check();
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn workers_leave_a_replica_when_the_address_points_to_the_primary_again() {
    let mut primary = PostgresServer::start();
    execute(&pool(&primary.url("postgres"), 1), PostgresRegistry::SCHEMA).await;
    let replica = primary.start_replica();
    let proxy = FaultProxy::start(primary.port());
    let mut owner = Owner::start(&pool(&url(&proxy, "postgres"), 10)).await;
    proxy.redirect(replica.port());
    proxy.silence();
    timeout(Duration::from_millis(50), owner.send()).await.unwrap_err();
    let error = owner.send().await.unwrap_err();
    assert!(error.to_string().contains("replica"), "{error}");

    // Imitate a promotion, after which the unlogged tables are empty.
    let empty = "TRUNCATE n_and_i.groups_1, n_and_i.workers_1";
    execute(&pool(&primary.url("postgres"), 1), empty).await;
    proxy.redirect(primary.port());
    owner.assert_reclaims().await;
}

#[tokio::test]
async fn a_saturated_pool_delays_neither_renewals_nor_reconnects() {
    let (_database, proxy, pool) = proxied_pool_of(1);
    let mut owner = Owner::start(&pool).await;
    let _only_slot = pool.acquire().await.unwrap();
    owner.assert_renews().await;
    proxy.silence();
    timeout(Duration::from_millis(50), owner.send()).await.unwrap_err();
    owner.assert_renews().await;
}

/// Transaction 32,768 starts a page of the commit log, so it writes WAL although the tables are
/// unlogged.
#[tokio::test]
async fn an_absent_synchronous_standby_blocks_nothing() {
    let server = PostgresServer::start_with(&["synchronous_standby_names=away", "autovacuum=off"]);
    let admin = pool(&server.url("postgres"), 1);
    let mut owner = Owner::start(&admin).await;
    execute(&admin, "SET synchronous_commit = local").await;
    let advance = "DO $$ BEGIN WHILE txid_current() < 32764 LOOP COMMIT; END LOOP; END $$";
    execute(&admin, advance).await;
    for _ in 0..10 {
        owner.assert_renews().await;
    }
    assert_eq!(ask(&admin, "SELECT (txid_current() > 32768)::text").await, "true");
}

#[tokio::test]
async fn connect_warns_about_a_silent_address_and_recovers() {
    let (_database, proxy, pool) = proxied_pool_of(1);
    let log = Log::default();
    proxy.silence_new(true);
    let started = Instant::now();
    tokio::join!(Owner::start(&pool).with_subscriber(log.clone()), async {
        warns_of(&log, "no connection within").await;
        assert!(started.elapsed() >= Duration::from_secs(2), "a slow handshake must not warn");
        proxy.silence_new(false);
    });
}

#[tokio::test]
async fn workers_recreate_a_dropped_schema_as_soon_as_they_can_and_warn_once() {
    let database = Database::new();
    let admin = database.pool(1);
    // Each request first replaces its connection, and a missing schema is no reason to reject one.
    let pool = PgPoolOptions::new().max_lifetime(Duration::ZERO).connect_lazy(&database.url());
    let mut owner = Owner::start(&pool.unwrap()).await;
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    execute(&admin, &format!("DROP SCHEMA n_and_i CASCADE; {DISK_FULL}")).await;
    let error = owner.send().await.unwrap_err();
    assert!(matches!(error, RegistrationError::NotExecuted(_)), "{error:?}");
    execute(&admin, DISK_FREED).await;
    owner.assert_reclaims().await;
    assert_documented(&log.events()[0]);
    assert_eq!(log.take_lines(), ["WARN PostgreSQL schema was recreated"]);
}
