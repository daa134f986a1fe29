//! Saves whose commits are slow, are cancelled, or wait for a standby.

use std::time::Duration;

use n_and_i::{SaveError, Storage};
use n_and_i_test_support::PostgresServer;
use sqlx::PgPool;
use tokio::time::sleep;

use super::{Counters, assert_failed, counters, increment_all, save, sum};
use crate::{Database, ask, comes_true, execute, pool, pooler, waiting_for};

#[tokio::test]
async fn a_save_that_is_cancelled_while_it_commits_is_not_reported_as_refused() {
    // Logging the statement makes the server act on a cancel request right after the commit.
    let server = PostgresServer::start_with(&["fsync=on", "log_min_duration_statement=0"]);
    let admin = pool(&server.url("postgres"), 1);
    let slow_commits = "?options=-c%20commit_delay%3D100000%20-c%20commit_siblings%3D0";
    let url = server.url("postgres") + slow_commits;
    let storage = Counters::connect_url(&url, "counters").await.unwrap();
    let cancel_writers = async {
        let cancel =
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE backend_xid IS NOT NULL";
        loop {
            execute(&admin, cancel).await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let save_until_a_commit_is_hit = async {
        for key in 0..1_000 {
            let Err(error) = save(&storage, key, 1, None).await else { continue };
            let stored = format!("SELECT count(*)::text FROM counters WHERE key = {key}");
            if ask(&admin, &stored).await == "1" {
                assert!(matches!(error, SaveError::Unknown(_)), "{error:?}");
                if error.to_string().contains("canceling statement") {
                    return;
                }
            }
        }
        panic!("no cancel request has met a commit");
    };
    tokio::select! {
        () = save_until_a_commit_is_hit => {}
        () = cancel_writers => {}
    }
}

#[tokio::test]
async fn a_deferred_constraint_stays_deferred_and_its_violation_is_a_refusal() {
    let (_database, pool, storage) = counters().await;
    let audit = "CREATE TABLE parents (id bigint PRIMARY KEY);
        CREATE TABLE children (id bigint REFERENCES parents INITIALLY DEFERRED);
        CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
            INSERT INTO children VALUES (new.key);
            INSERT INTO parents SELECT new.key WHERE new.key <> 3;
            RETURN NULL;
        END';
        CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON counters INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION audit()";
    execute(&pool, audit).await;
    assert_failed(&increment_all(&storage, 5).await, &[(3, "Rejected")]);
}

async fn require_standby(admin: &PgPool, name: &str) {
    execute(admin, &format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'")).await;
    execute(admin, "SELECT pg_reload_conf()").await;
}

/// Gives up saves while the synchronous standby is missing, through PgBouncer in this mode if any.
async fn check_missing_standby(mode: Option<&str>) {
    let mut server = PostgresServer::start();
    let admin = pool(&server.url("postgres"), 1);
    Counters::connect(&admin, "counters").await.unwrap();
    require_standby(&admin, "missing").await;
    // A reload takes effect only some time later.
    server.stop();
    server.restart();
    execute(&admin, "CHECKPOINT").await;

    let pooler = mode.map(|mode| pooler::start_at(server.port(), "postgres", mode));
    let pool =
        pooler.as_ref().map_or(admin.clone(), |pooler| pooler.pool("postgres:secret", "service"));
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    let strand = async |storage: &Counters, count: i64| {
        let waiting = waiting_for("SyncRep", &format!("count(*) = {count}"));
        tokio::select! {
            () = comes_true(&admin, &waiting) => {}
            saved = save(storage, count, 1, None) => {
                assert!(matches!(saved, Err(SaveError::Unknown(_))), "{saved:?}");
                comes_true(&admin, &waiting).await;
            }
        }
    };
    for count in 1..=6 {
        strand(&storage, count).await;
    }
    for key in 100..120 {
        let saved = save(&storage, key, 1, None).await;
        let Err(SaveError::Rejected(cause)) = saved else { panic!("{saved:?}") };
        assert!(cause.to_string().starts_with("earlier saves are still waiting"), "{cause}");
    }
    assert_eq!(storage.load(&1).await.unwrap(), (0, None), "no commit was cut short");
    // Another storage has slots of its own.
    strand(&Counters::connect(&pool, "counters").await.unwrap(), 7).await;

    require_standby(&admin, "").await;
    comes_true(&admin, "SELECT count(*) = 0 FROM pg_locks WHERE locktype = 'advisory'").await;
    save(&storage, 100, 1, None).await.unwrap();
    assert_eq!(sum(&admin).await, "8");
}

#[tokio::test]
async fn without_the_synchronous_standby_at_most_six_saves_hang_and_loads_still_work() {
    check_missing_standby(None).await;
}

#[tokio::test]
async fn without_the_synchronous_standby_at_most_six_saves_hang_behind_pgbouncer() {
    check_missing_standby(Some("transaction")).await;
}

#[tokio::test]
async fn a_user_who_may_not_take_advisory_locks_or_read_all_catalogs_can_save() {
    let database = Database::new();
    let admin = database.pool(1);
    Counters::connect(&admin, "counters").await.unwrap();
    let (user, pool) = database.user().await;
    let privileges = format!(
        "GRANT SELECT, INSERT, UPDATE ON counters TO {user};
        REVOKE EXECUTE ON FUNCTION pg_try_advisory_xact_lock(bigint) FROM PUBLIC;
        REVOKE SELECT ON pg_index FROM PUBLIC"
    );
    execute(&admin, &privileges).await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    save(&storage, 7, 1, None).await.unwrap();
    assert_eq!(sum(&admin).await, "1");
}
