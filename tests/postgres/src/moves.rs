//! A move does not take the rows that PostgreSQL still keeps for evidence of its old group.

use std::time::Duration;

use n_and_i::partitions::{Request, Says};
use n_and_i::{Config, LeaseStore, MemoryRegistry, Partitions, Registry, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::eventually_async;
use n_and_i_tokio::discover;
use sqlx::PgPool;

use super::upgrade::{GRANTS, database_with};
use super::{Database, comes_true, execute};

/// Selects the records of a move, whose interval is a week.
const RECORD: &str = "interval_millis = 604800000";
/// The rows that a release has stored in a move from the name `feeds` to `moved`.
const STORED_RECORDS: &str = include_str!("../../stored/format-8/move-records.sql");

fn config() -> Config<Partitions> {
    let config = Config::new("moved", Duration::from_secs(2)).unwrap();
    config.with_partitions(4).unwrap()
}

/// Returns a database, its administrator's pool, and a registry with only the manual's grants.
async fn start() -> (Database, PgPool, PostgresRegistry) {
    let (database, admin) = database_with(&format!("{}; {GRANTS}", PostgresRegistry::SCHEMA)).await;
    let registry = PostgresRegistry::connect(&database.user().await.1).await.unwrap();
    (database, admin, registry)
}

/// Leaves the table of a group whose only worker has stopped.
async fn create_group(store: &impl LeaseStore) {
    let request = Request::new(WorkerId::from_u128(1), Says::Leaves);
    store.execute(config().group(), request).await.unwrap();
}

/// Moves the latest request of the selected groups to this many intervals ago.
async fn silence(admin: &PgPool, condition: &str, intervals: f64) {
    let sql = format!(
        "UPDATE n_and_i.groups_1
        SET asked = n_and_i.clock_1() - (interval_millis * 1000.0 * {intervals})::bigint
        WHERE {condition}"
    );
    execute(admin, &sql).await;
}

/// Starts a worker, and stops it when it either owns partitions or reports that it finds no old
/// group. Returns whether it has owned partitions.
async fn takes_over(registry: impl Registry<Partitions>) -> bool {
    let peers = discover(registry, config()).unwrap();
    let handle = peers.handle();
    let worker = tokio::spawn(peers.run(async |lease| {
        lease.ended().await;
        Ok::<_, ()>(())
    }));
    let outcome = || {
        if !handle.status().partitions.is_empty() {
            return Some(true);
        }
        handle.last_error()?.to_string().contains("finds no group").then_some(false)
    };
    let has_owned = eventually_async("the worker takes over or waits", outcome).await;
    handle.shutdown();
    worker.await.unwrap().unwrap();
    has_owned
}

#[tokio::test]
async fn a_table_that_has_been_silent_for_seven_intervals_does_not_count_as_the_old_group() {
    let (_database, admin, old) = start().await;
    create_group(&old).await;
    for (intervals, is_found) in [(7.1, false), (0.0, true)] {
        silence(&admin, "name = '{moved}'", intervals).await;
        let registry = MemoryRegistry::new().moved_from(old.clone());
        assert_eq!(takes_over(registry).await, is_found, "after {intervals} intervals");
    }
}

#[tokio::test]
async fn each_record_of_a_move_admits_a_restart_for_seven_weeks_but_no_longer() {
    async fn check(is_old_aged: bool) {
        let (_old_database, old_admin, old) = start().await;
        let (_new_database, new_admin, new) = start().await;
        create_group(&old).await;
        let registry = new.moved_from(old);
        assert!(takes_over(registry.clone()).await);
        let has_record = format!("SELECT count(*) = 1 FROM n_and_i.groups_1 WHERE {RECORD}");
        for admin in [&old_admin, &new_admin] {
            comes_true(admin, &has_record).await;
        }

        let aged = if is_old_aged { &old_admin } else { &new_admin };
        for (weeks, is_admitted) in [(6.9, true), (7.1, false)] {
            silence(&old_admin, "name = '{moved}'", 7.1).await;
            silence(aged, RECORD, weeks).await;
            assert_eq!(takes_over(registry.clone()).await, is_admitted, "after {weeks} weeks");
        }
    }
    tokio::join!(check(true), check(false));
}

#[tokio::test]
async fn a_second_attempt_that_names_another_old_store_waits() {
    let (_database, _admin, new) = start().await;
    let old = MemoryRegistry::new();
    create_group(&old).await;
    assert!(takes_over(new.clone().moved_from(old)).await);
    assert!(!takes_over(new.moved_from(MemoryRegistry::new())).await);
}

#[tokio::test]
async fn the_stored_records_of_a_move_admit_a_restart() {
    let (_database, admin, registry) = start().await;
    execute(&admin, STORED_RECORDS).await;
    silence(&admin, RECORD, 1.0).await;
    let renamed = registry.clone().moved_from(registry).with_old_name("feeds").unwrap();
    assert!(takes_over(renamed).await);
}
