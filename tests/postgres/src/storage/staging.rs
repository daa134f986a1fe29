//! The two messages of a save: the first stages the values, and the second stores them.
//! `pgcat.rs` loses each of these messages and their replies.

use std::assert_matches;
use std::pin::pin;

use futures_util::future::join_all;
use n_and_i::{SaveError, Storage};
use n_and_i_postgres::PostgresStorage;
use n_and_i_test_support::{FaultProxy, PostgresServer, eventually_async};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::procedures::until_ok;
use super::{Counters, counters, save, sum, through_proxy, version_of};
use crate::{Database, ask, comes_true, execute, pool, pooler};

/// Selects from the sessions of this database that are idle in a transaction.
const IN_TRANSACTION: &str = "FROM pg_stat_activity
    WHERE datname = current_database() AND state LIKE 'idle in transaction%'";

async fn proxied_counters() -> (Database, PgPool, FaultProxy, Counters) {
    let database = Database::new();
    let admin = database.pool(1);
    let (proxy, proxied) = through_proxy(&database);
    let storage = Counters::connect(&proxied, "counters").await.unwrap();
    (database, admin, proxy, storage)
}

/// Polls `saving` until it has sent its first message, and lets only that message reach the server.
async fn freeze_between_messages(proxy: &FaultProxy, saving: impl Future) {
    let before = proxy.requests();
    proxy.stall(true);
    let sent = eventually_async("the first message", || (proxy.requests() > before).then_some(()));
    tokio::select! {
        () = sent => {}
        _ = saving => panic!("the save must wait for the proxy"),
    }
    proxy.stall(false);
}

/// Makes saves fail after `fault` has run on a new server, directly and through PgBouncer. Asserts
/// that the server logs the errors, but the values only in statement mode.
async fn check_server_log(fault: &str, cause: &str) {
    let server = PostgresServer::start();
    let admin = pool(&server.url("postgres"), 1);
    let poolers = ["session", "transaction", "statement"]
        .map(|mode| (mode, pooler::start_at(server.port(), "postgres", mode)));
    let mut storages = Vec::new();
    let pools =
        poolers.iter().map(|(mode, pooler)| (*mode, pooler.pool("postgres:secret", "service")));
    for (route, pool) in pools.chain([("direct", admin.clone())]) {
        let storage = PostgresStorage::<String, String>::connect(&pool, "t").await.unwrap();
        storages.push((route, storage));
    }
    execute(&admin, fault).await;

    let saves = storages.iter().map(async |(route, storage)| {
        // On a busy machine, the client can give up before the server does.
        until_ok(async || {
            match save(storage, format!("key-{route}"), format!("value-{route}"), None).await {
                Ok(_) => panic!("the save must fail"),
                Err(error) if error.to_string().contains(cause) => Ok(()),
                Err(error) => Err(error),
            }
        })
        .await;
    });
    join_all(saves).await;
    let log = server.output();
    for (route, _) in storages {
        assert!(log.contains(&format!("key-{route}")), "{route}: {log}");
        assert_eq!(log.contains(&format!("value-{route}")), route == "statement", "{route}: {log}");
    }
}

#[tokio::test]
async fn the_server_does_not_log_the_values_of_a_save_that_a_trigger_refuses() {
    let trigger = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN RAISE 'frozen'; END $$;
        CREATE TRIGGER refuse BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION refuse()";
    check_server_log(trigger, "frozen").await;
}

#[tokio::test]
#[ignore = "waits for the statement timeout"]
async fn the_server_does_not_log_the_values_of_a_save_that_times_out_on_a_locked_table() {
    check_server_log("BEGIN; LOCK TABLE t", "statement timeout").await;
}

#[tokio::test]
async fn staging_changes_no_value() {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = PostgresStorage::<i64, Value>::connect(&pool, "t").await.unwrap();
    // An array's text gives these a meaning of their own.
    let values = [json!(null), json!("NULL"), json!(""), json!({}), json!([" {\"a\\\",'b'} ", 1])];
    let saves = (0..20).zip(values.iter().cycle()).map(async |(key, value)| {
        let version = save(&storage, key, value.clone(), None).await.unwrap();
        assert_eq!(storage.load(&key).await.unwrap(), (value.clone(), version));
    });
    join_all(saves).await;
}

/// The planner cannot count the staged values, and must not mistake one write for several.
#[tokio::test]
async fn the_save_of_one_key_does_not_scan_a_small_table() {
    let (_database, admin, _) = counters().await;
    let table = "INSERT INTO counters SELECT key, 1, '0' FROM generate_series(1, 3000) AS key;
        ANALYZE counters;
        CREATE FUNCTION refuse_scan() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF pg_stat_get_xact_numscans(TG_RELID) > 0 THEN RAISE 'the table was scanned'; END IF;
            RETURN NULL;
        END $$;
        CREATE TRIGGER refuse_scan AFTER UPDATE ON counters EXECUTE FUNCTION refuse_scan()";
    execute(&admin, table).await;
    // Use a new session, because the one that created the table may still count a scan from then.
    let storage = Counters::connect(&admin, "counters").await.unwrap();
    save(&storage, 7, 1, version_of(&storage, 7).await).await.unwrap();
}

#[tokio::test]
async fn a_worker_that_freezes_between_the_messages_holds_no_lock() {
    let (_database, admin, proxy, frozen) = proxied_counters().await;
    let mut saving = pin!(save(&frozen, 7, 1, None));
    freeze_between_messages(&proxy, &mut saving).await;
    // Every transaction locks its own virtual id.
    let locks = "SELECT FROM pg_locks
        WHERE pg_locks.pid = pg_stat_activity.pid AND locktype <> 'virtualxid'";
    let holds_nothing = format!("backend_xmin IS NULL AND NOT EXISTS ({locks})");
    comes_true(&admin, &format!("SELECT bool_and({holds_nothing}) {IN_TRANSACTION}")).await;

    let next = Counters::connect(&admin, "counters").await.unwrap();
    save(&next, 7, 2, None).await.unwrap();
    saving.await.expect_err("only one first save may succeed");
    assert_eq!(sum(&admin).await, "2");
}

#[tokio::test]
#[ignore = "waits for the limit on idle transactions"]
async fn the_server_ends_the_transaction_of_a_frozen_worker_whose_save_succeeds_after_the_thaw() {
    let (_database, admin, proxy, storage) = proxied_counters().await;
    let mut saving = pin!(save(&storage, 7, 1, None));
    freeze_between_messages(&proxy, &mut saving).await;
    comes_true(&admin, &format!("SELECT count(*) = 1 {IN_TRANSACTION}")).await;
    comes_true(&admin, &format!("SELECT count(*) = 0 {IN_TRANSACTION}")).await;
    assert_eq!(sum(&admin).await, "0");
    saving.await.unwrap();
    assert_eq!(sum(&admin).await, "1");
}

#[tokio::test]
async fn a_save_that_is_cancelled_between_the_messages_closes_its_connection() {
    let (_database, admin, proxy, storage) = proxied_counters().await;
    freeze_between_messages(&proxy, save(&storage, 7, 1, None)).await;
    assert_eq!(storage.load(&7).await.unwrap(), (0, None));
    assert_eq!(proxy.connections(), 2);
    save(&storage, 8, 2, None).await.unwrap();
    comes_true(&admin, &format!("SELECT count(*) = 0 {IN_TRANSACTION}")).await;
    assert_eq!(sum(&admin).await, "2");
}

#[tokio::test]
async fn a_refused_save_is_rolled_back_without_a_warning_and_its_connection_is_reused() {
    let server = PostgresServer::start();
    let admin = pool(&server.url("postgres"), 1);
    let proxy = FaultProxy::start(server.port());
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port());
    let storage = Counters::connect(&pool(&url, 1), "counters").await.unwrap();
    // The statement refuses the key 1, and the commit refuses the key 2.
    let constraints =
        "CREATE TABLE parents (id bigint PRIMARY KEY); INSERT INTO parents VALUES (3);
        ALTER TABLE counters ADD CHECK (key <> 1),
            ADD FOREIGN KEY (key) REFERENCES parents INITIALLY DEFERRED";
    execute(&admin, constraints).await;
    for key in [1, 2] {
        assert_matches!(save(&storage, key, 1, None).await, Err(SaveError::Rejected(_)));
        assert_eq!(ask(&admin, &format!("SELECT count(*)::text {IN_TRANSACTION}")).await, "0");
    }
    save(&storage, 3, 1, None).await.unwrap();
    assert_eq!((sum(&admin).await.as_str(), proxy.connections()), ("1", 1));
    assert!(!server.output().contains("WARNING"), "{}", server.output());
}

#[tokio::test]
#[ignore = "waits for the reply timeout"]
async fn a_save_whose_first_message_gets_no_reply_is_rejected() {
    let (_database, admin, proxy, storage) = proxied_counters().await;
    proxy.silence();
    assert_matches!(save(&storage, 7, 1, None).await, Err(SaveError::Rejected(_)));
    assert_eq!(sum(&admin).await, "0");
}

#[tokio::test]
async fn in_statement_mode_only_one_transaction_is_tried_and_no_save_fails() {
    let database = Database::new();
    let pooler = pooler::start(&database, "statement");
    let proxy = FaultProxy::start(pooler.port());
    let url = format!("postgres://postgres:secret@127.0.0.1:{}/service", proxy.port());
    let storage = Counters::connect(&pool(&url, 1), "counters").await.unwrap();
    save(&storage, 0, 1, None).await.unwrap();

    let before = proxy.requests();
    for key in 1..=3 {
        save(&storage, key, 1, None).await.unwrap();
    }
    assert_eq!(proxy.requests() - before, 3);
}

/// An error undoes the storage's own limit, so only that of the role remains.
#[tokio::test]
async fn a_roles_idle_limit_ends_the_session_of_a_worker_that_freezes_while_its_save_fails() {
    let database = Database::new();
    let (admin, locker) = (database.pool(1), database.pool(1));
    let (user, pool) = database.user().await;
    let limit = format!("ALTER ROLE {user} SET idle_in_transaction_session_timeout = '1s'");
    execute(&admin, &format!("GRANT CREATE ON SCHEMA public TO {user}; {limit}")).await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    let mut lock = locker.begin().await.unwrap();
    sqlx::raw_sql("LOCK TABLE counters").execute(&mut *lock).await.unwrap();

    let sessions = format!("FROM pg_stat_activity WHERE usename = '{user}'");
    let is_waiting = format!("SELECT count(*) > 0 {sessions} AND wait_event_type = 'Lock'");
    let mut saving = pin!(until_ok(async || save(&storage, 7, 1, None).await));
    tokio::select! {
        () = comes_true(&admin, &is_waiting) => {}
        _ = &mut saving => panic!("the save must wait for the lock"),
    }
    execute(&admin, &format!("SELECT pg_cancel_backend(pid) {sessions}")).await;
    comes_true(&admin, &format!("SELECT count(*) = 0 {sessions} AND state <> 'idle'")).await;
}
