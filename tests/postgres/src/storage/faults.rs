//! `PostgresStorage` with locks, bad rows, frozen clients and lost connections.

use std::pin::pin;
use std::time::{Duration, Instant};

use n_and_i::{KeyRefused, SaveError, Storage};
use n_and_i_postgres::PostgresStorage;
use n_and_i_test_support::{FailsAt, FaultProxy, PostgresServer, eventually_async, failing_pooler};
use sqlx::{PgPool, Postgres, Transaction};
use tokio::time::{sleep, timeout};

use super::{
    Counters, assert_failed, assert_waited_for_lock, counters, increment_all, save, sum,
    through_proxy,
};
use crate::{Database, ask, comes_true, execute, pool, waiting_for};

/// Returns an open transaction that has run `sql`.
async fn begin(pool: &PgPool, sql: &'static str) -> Transaction<'static, Postgres> {
    let mut transaction = pool.begin().await.unwrap();
    sqlx::raw_sql(sql).execute(&mut *transaction).await.unwrap();
    transaction
}

/// Holds each update of `counters` back before its commit, until [`RELEASE`] runs.
const HOLD: &str = "CREATE TABLE hold AS SELECT;
    CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        WHILE EXISTS (SELECT FROM hold) LOOP PERFORM pg_sleep(0.02); END LOOP;
        RETURN NULL;
    END $$;
    CREATE TRIGGER wait AFTER UPDATE ON counters FOR EACH ROW EXECUTE FUNCTION wait()";
const RELEASE: &str = "DELETE FROM hold";

async fn await_held_update(pool: &PgPool) {
    comes_true(pool, &waiting_for("PgSleep", "count(*) > 0")).await;
}

#[tokio::test]
async fn a_forgotten_transaction_fails_only_the_keys_that_it_locks() {
    let (_database, pool, storage) = counters().await;
    assert_failed(&increment_all(&storage, 30).await, &[]);
    let locks = "SELECT FROM counters WHERE key = 10 FOR UPDATE;
        DELETE FROM counters WHERE key = 20; INSERT INTO counters VALUES (40, 1, '0')";
    let forgotten = begin(&pool, locks).await;
    let locked = [10, 20, 40].map(|key| (key, "Rejected"));
    for _ in 0..2 {
        let failed = increment_all(&storage, 50).await;
        assert_failed(&failed, &locked);
        assert!(failed[0].1.contains("of public.counters: another session locks"), "{failed:?}");
    }
    assert_eq!(ask(&pool, &waiting_for("Lock", "count(*)::text")).await, "0");
    forgotten.rollback().await.unwrap();
    assert_failed(&increment_all(&storage, 50).await, &[]);
    assert_eq!(sum(&pool).await, (30 + 2 * 47 + 50).to_string());
}

#[tokio::test]
async fn a_save_outwaits_a_short_lock() {
    let (_database, pool, storage) = counters().await;
    let from = save(&storage, 7, 1, None).await.unwrap();
    let record_attempts = "CREATE TABLE attempts ();
        CREATE FUNCTION attempt() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO attempts DEFAULT VALUES; RETURN NULL; END';
        CREATE TRIGGER attempt AFTER UPDATE ON counters EXECUTE FUNCTION attempt()";
    execute(&pool, record_attempts).await;
    let lock = begin(&pool, "SELECT FROM counters FOR UPDATE").await;
    let unlock = async {
        comes_true(&pool, "SELECT count(*) > 0 FROM attempts").await;
        lock.commit().await.unwrap();
    };
    let saving = async {
        let started = Instant::now();
        match save(&storage, 7, 2, from).await {
            Ok(version) => assert_eq!(storage.load(&7).await.unwrap(), (2, version)),
            Err(error) => assert_waited_for_lock(&error, started),
        }
    };
    tokio::join!(saving, unlock);
}

#[tokio::test]
async fn calls_that_fail_on_a_locked_table_leave_no_session_waiting_for_the_lock() {
    let (_database, pool, storage) = counters().await;
    let lock = begin(&pool, "LOCK TABLE counters").await;
    let (loaded, saved) = tokio::join!(storage.load(&1), save(&storage, 2, 1, None));
    assert!(loaded.is_err() && saved.is_err(), "{loaded:?}, {saved:?}");
    comes_true(&pool, &waiting_for("Lock", "count(*) = 0")).await;
    lock.commit().await.unwrap();
    assert_failed(&increment_all(&storage, 10).await, &[]);
}

/// The statement timeout has the same error code, but races the client's own timeout.
#[tokio::test]
async fn a_save_that_the_server_cancels_is_rejected() {
    let (_database, pool, storage) = counters().await;
    let trigger = "CREATE FUNCTION cancel() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(60); END';
        CREATE TRIGGER cancel BEFORE INSERT ON counters EXECUTE FUNCTION cancel()";
    execute(&pool, trigger).await;
    assert_failed(&increment_all(&storage, 1).await, &[(0, r#"Rejected("canceling statement"#)]);
}

#[tokio::test]
async fn an_unreadable_or_refused_value_fails_only_its_key() {
    let (_database, pool, storage) = counters().await;
    let faults = r#"INSERT INTO counters VALUES (10, 1, '"ten"');
        ALTER TABLE counters ADD CHECK (key <> 20);
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'frozen'; END $$;
        CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE ON counters INITIALLY DEFERRED
            FOR EACH ROW WHEN (new.key = 30) EXECUTE FUNCTION refuse()"#;
    execute(&pool, faults).await;
    let unreadable = (10, r#"key "10" of public.counters: its value is unreadable"#);
    assert_failed(&increment_all(&storage, 50).await, &[unreadable, (20, "Rejected")]);
    let expected = [unreadable, (20, "Rejected"), (30, r#"Rejected("frozen")"#)];
    assert_failed(&increment_all(&storage, 50).await, &expected);
    execute(&pool, "DELETE FROM counters WHERE key = 10").await;
    assert_eq!(sum(&pool).await, (48 + 47).to_string());
}

#[tokio::test]
async fn a_trigger_that_raises_a_code_of_its_choice_fails_only_its_key() {
    let (_database, pool, storage) = counters().await;
    let trigger = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            RAISE insufficient_privilege;
        END $$;
        CREATE TRIGGER refuse BEFORE INSERT ON counters
            FOR EACH ROW WHEN (new.key = 30) EXECUTE FUNCTION refuse()";
    execute(&pool, trigger).await;
    assert_failed(&increment_all(&storage, 50).await, &[(30, "Rejected")]);
}

#[tokio::test]
async fn the_code_of_an_error_tells_whether_the_key_is_at_fault_and_whether_it_may_be_stored() {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = PostgresStorage::<String, i64>::connect(&pool, "t").await.unwrap();
    let trigger = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN RAISE USING ERRCODE = new.key; END';
        CREATE TRIGGER refuse BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION refuse()";
    execute(&pool, trigger).await;
    for (codes, expected) in [
        ("check_violation unique_violation foreign_key_violation exclusion_violation", "key"),
        ("not_null_violation raise_exception program_limit_exceeded", "storage"),
        ("connection_failure statement_completion_unknown admin_shutdown", "unknown"),
        ("io_error internal_error", "unknown"),
    ] {
        for code in codes.split(' ') {
            let found = match save(&storage, code.to_owned(), 1, None).await {
                Err(SaveError::Rejected(error)) if error.is::<KeyRefused>() => "key",
                Err(SaveError::Rejected(_)) => "storage",
                Err(SaveError::Unknown(_)) => "unknown",
                other => panic!("{code}: {other:?}"),
            };
            assert_eq!(found, expected, "{code}");
        }
    }
}

#[tokio::test]
async fn an_owner_that_freezes_in_a_save_does_not_block_its_successor() {
    let (_database, pool, frozen) = counters().await;
    let next = Counters::connect(&pool, "counters").await.unwrap();
    let from = save(&frozen, 0, 0, None).await.unwrap();
    execute(&pool, HOLD).await;
    // The save stays alive with its connection, but is no longer polled.
    let mut saving = pin!(save(&frozen, 0, 1, from));
    tokio::select! {
        () = await_held_update(&pool) => {}
        result = &mut saving => panic!("it was not held back: {result:?}"),
    }
    execute(&pool, RELEASE).await;
    let committed = async {
        while sum(&pool).await == "0" {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_mins(1), committed).await.expect("it commits without its client");
    assert_failed(&increment_all(&next, 1).await, &[]);
    assert_eq!(sum(&pool).await, "2");
}

#[tokio::test]
async fn a_save_whose_reply_is_lost_is_not_reported_as_refused() {
    let database = Database::new();
    let pool = database.pool(2);
    let (proxy, proxied) = through_proxy(&database);
    let storage = Counters::connect(&proxied, "counters").await.unwrap();
    let from = save(&storage, 7, 0, None).await.unwrap();
    execute(&pool, HOLD).await;
    let silence = async {
        await_held_update(&pool).await;
        proxy.silence();
        execute(&pool, RELEASE).await;
    };
    let (saved, ()) = tokio::join!(save(&storage, 7, 1, from), silence);
    assert!(matches!(saved, Err(SaveError::Unknown(_))), "{saved:?}");
    assert_eq!(storage.load(&7).await.unwrap().0, 1);
}

#[tokio::test]
async fn a_save_that_finds_its_row_locked_by_its_own_lost_copy_is_not_reported_as_refused() {
    let database = Database::new();
    let pool = database.pool(2);
    let (proxy, proxied) = through_proxy(&database);
    let storage = Counters::connect(&proxied, "counters").await.unwrap();
    let from = save(&storage, 7, 0, None).await.unwrap();
    // The proxy closes the connection at the word "ok", and the server carries on.
    execute(&pool, &HOLD.replace("WHILE", "RAISE NOTICE 'ok so far'; WHILE")).await;
    proxy.lose_replies(1);
    let saved = save(&storage, 7, 1, from).await;
    execute(&pool, RELEASE).await;
    assert!(matches!(saved, Err(SaveError::Unknown(_))), "{saved:?}");
}

/// Returns a storage that has lost its connections, and whose pooler cannot reach the server. On
/// the way, checks that a wrong password fails a call at once.
async fn in_outage() -> (Database, FaultProxy, Counters) {
    let database = Database::new();
    let (proxy, proxied) = through_proxy(&database);
    let storage = Counters::connect(&proxied, "counters").await.unwrap();
    proxy.redirect(failing_pooler(FailsAt::Login, "28P01", "wrong password"));
    database.end_sessions().await;
    let started = Instant::now();
    while storage.load(&7).await.is_ok() {}
    assert!(started.elapsed() < Duration::from_secs(8), "a permanent error must not be retried");
    proxy.redirect(failing_pooler(FailsAt::Login, "08P01", "server login has been failing"));
    (database, proxy, storage)
}

#[tokio::test]
async fn a_call_waits_out_a_short_outage_but_not_a_wrong_password() {
    let (database, proxy, storage) = in_outage().await;
    let before = proxy.connections();
    let (saved, ()) = tokio::join!(save(&storage, 7, 1, None), async {
        eventually_async("a retry", || (proxy.connections() > before + 2).then_some(())).await;
        proxy.redirect(database.port());
    });
    saved.unwrap();
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn a_save_is_rejected_with_the_cause_once_an_outage_has_lasted_eight_seconds() {
    let (_database, proxy, storage) = in_outage().await;
    let started = Instant::now();
    let saved = timeout(Duration::from_secs(15), save(&storage, 7, 1, None)).await.unwrap();
    assert_eq!(format!("{saved:?}"), r#"Err(Rejected("server login has been failing"))"#);
    assert!(started.elapsed() >= Duration::from_secs(8));
    assert!(proxy.connections() < 200, "the attempts must have pauses between them: {proxy:?}");
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn only_one_call_times_out_when_all_connections_hang() {
    let database = Database::new();
    let (proxy, proxied) = through_proxy(&database);
    let storage = Counters::connect(&proxied, "counters").await.unwrap();
    assert_failed(&increment_all(&storage, 50).await, &[]);
    proxy.silence();
    let error = storage.load(&0).await.unwrap_err();
    assert!(error.to_string().contains("no reply within 5s"), "{error}");
    assert_failed(&increment_all(&storage, 50).await, &[]);

    // The same holds if the caller gives up first.
    proxy.silence();
    assert!(timeout(Duration::from_millis(100), storage.load(&0)).await.is_err());
    assert_failed(&increment_all(&storage, 50).await, &[]);
}

#[tokio::test]
async fn a_server_restart_between_calls_fails_no_call() {
    let mut server = PostgresServer::start();
    let storage = Counters::connect(&pool(&server.url("postgres"), 1), "counters").await.unwrap();
    let from = save(&storage, 7, 1, None).await.unwrap();
    server.stop();
    let mut saving = pin!(save(&storage, 7, 2, from));
    assert!(timeout(Duration::from_millis(200), &mut saving).await.is_err());
    server.restart();
    let version = saving.await.unwrap();
    assert_eq!(storage.load(&7).await.unwrap(), (2, version));
}

#[tokio::test]
async fn loads_and_saves_fail_on_a_read_only_server_or_a_renamed_table() {
    let (database, pool, storage) = counters().await;
    let refuses = async |cause: &str| {
        let error = storage.load(&7).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        let saved = save(&storage, 7, 1, None).await;
        assert!(matches!(saved, Err(SaveError::Rejected(_))), "{saved:?}");
    };
    execute(&pool, "ALTER TABLE counters RENAME TO other").await;
    refuses("does not exist").await;
    execute(&pool, "ALTER TABLE other RENAME TO counters").await;
    let fence =
        format!("ALTER DATABASE {} SET default_transaction_read_only = on", database.name());
    execute(&pool, &fence).await;
    refuses("read-only").await;
}

#[tokio::test]
async fn a_save_overrides_the_databases_default_isolation_level_and_asynchronous_commit() {
    let database = Database::new();
    let name = database.name();
    let defaults = format!(
        "ALTER DATABASE {name} SET synchronous_commit = off;
        ALTER DATABASE {name} SET default_transaction_isolation = serializable;
        CREATE TABLE counters (key bigint PRIMARY KEY, version bigint, value json, settings text
            DEFAULT concat_ws(', ', current_setting('synchronous_commit'),
                current_setting('transaction_isolation'), current_setting('statement_timeout')))"
    );
    let pool = database.pool(1);
    execute(&pool, &defaults).await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    save(&storage, 7, 1, None).await.unwrap();
    assert_eq!(ask(&pool, "SELECT settings FROM counters").await, "on, read committed, 4s");
}

#[tokio::test]
async fn one_connection_is_enough_if_the_server_allows_no_more() {
    let database = Database::new();
    let (user, pool) = database.user().await;
    let limit =
        format!("ALTER ROLE {user} CONNECTION LIMIT 1; GRANT ALL ON SCHEMA public TO {user}");
    execute(&database.pool(1), &limit).await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    assert_failed(&increment_all(&storage, 20).await, &[]);
}
