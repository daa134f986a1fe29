//! Migrates the table while a frozen worker holds a lock on it.

use std::pin::pin;

use n_and_i::Storage;
use n_and_i_postgres::PostgresStorage;
use sqlx::{Connection, PgConnection, PgPool};

use super::{KEY, accounts, assert_load_fails, load, quoted, save, until_ok, update};
use crate::{Database, ask, comes_true, execute, waiting_for};

const LARGE_KEY: i64 = 1;

/// Starts to load the large value, and stops polling before the reply arrives. Returns the frozen
/// load once its session is blocked on the full socket.
async fn freeze_in_load(
    pool: &PgPool,
    storage: PostgresStorage<i64, String>,
) -> Result<impl Future + use<>, &'static str> {
    // This lock holds the reply back until the load is frozen.
    let mut lock = pool.begin().await.unwrap();
    sqlx::raw_sql("LOCK TABLE accounts").execute(&mut *lock).await.unwrap();
    let mut loading = Box::pin(async move { storage.load(&LARGE_KEY).await });
    let is_waiting = waiting_for("Lock", "count(*) > 0");
    tokio::select! {
        () = comes_true(pool, &is_waiting) => {}
        _ = &mut loading => return Err("the load has timed out"),
    }
    lock.commit().await.unwrap();

    let locks = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE datname = current_database() AND relation = 'accounts'::regclass";
    let is_blocked = waiting_for("ClientWrite", "count(*) > 0");
    comes_true(pool, &format!("({is_blocked}) OR ({locks}) = 0")).await;
    if ask(pool, &format!("SELECT ({locks})::text")).await == "0" {
        return Err("the statement has timed out before its reply");
    }
    Ok(loading)
}

/// Runs the page's migration in a session of its own.
async fn migrate(database: &Database) -> sqlx::Result<()> {
    let mut session = PgConnection::connect(&database.url()).await?;
    sqlx::raw_sql(quoted("```sql\n", "```")).execute(&mut session).await?;
    Ok(())
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn a_migration_blocked_by_a_frozen_worker_fails_all_calls_without_a_lock_timeout() {
    let database = Database::new();
    let pool = database.pool(3);
    let healthy = accounts::<String>(&pool).await;
    let large_value = "to_json(repeat('x', 30000000))";
    execute(&pool, &format!("INSERT INTO accounts VALUES ({LARGE_KEY}, 1, {large_value})")).await;
    let frozen = until_ok(async || freeze_in_load(&pool, accounts(&pool).await).await).await;

    // With the timeout, the migration gives up, and the other workers go on.
    let error = migrate(&database).await.unwrap_err();
    assert!(error.to_string().contains("lock timeout"), "{error}");
    update(&healthy, KEY, |text| *text = "saved".to_owned()).await;

    // Without it, they fail for as long as the worker is frozen.
    let mut unbounded = pin!(execute(&pool, "ALTER TABLE accounts ADD COLUMN other text"));
    let all_calls_fail = async {
        comes_true(&pool, &waiting_for("Lock", "bool_or(query LIKE 'ALTER%')")).await;
        let (saved, ()) = tokio::join!(
            save(&healthy, KEY + 1, String::new(), None),
            assert_load_fails(&healthy, "statement timeout"),
        );
        assert!(saved.is_err());
    };
    tokio::select! {
        () = all_calls_fail => {}
        () = &mut unbounded => panic!("the frozen worker has lost its lock"),
    }

    drop(frozen);
    unbounded.await;
    until_ok(async || migrate(&database).await).await;
    assert_eq!(load(&healthy, KEY).await, "saved");
    update(&healthy, KEY, String::clear).await;
}
