//! Saves beside other programs that write the same rows: psql, triggers, and the last release.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::{join, join_all};
use n_and_i::{SaveError, StateError, Storage};
use n_and_i_postgres::PostgresStorage;
use sqlx::{AssertSqlSafe, PgPool, Row};
use tokio::task::spawn_blocking;
use tokio::time;

use super::procedures::until_ok;
use super::procedures::worker::Worker;
use super::{Counters, Version, counters, save, sum, version_of};
use crate::{Database, ask, comes_true, execute, pooler, waiting_for};

/// The version that the last release loads and compares.
const VERSION_OF_LAST_RELEASE: &str = "(stored.version # hashtextextended(stored.value::text, 0))";
/// The statements with which the last release saves the key 7. `$1` is the expected version, `$2`
/// the value, and `$VERSION` stands for [`VERSION_OF_LAST_RELEASE`].
const SAVE_OF_LAST_RELEASE: &str =
    "SELECT WHERE set_config('n_and_i.values', ARRAY[E'$2']::text[]::text, true) IS NULL;
    WITH writes AS (
        SELECT given.*, given.version IS NOT DISTINCT FROM
            (SELECT $VERSION FROM counters AS stored WHERE stored.key = given.key) AS is_current
        FROM unnest(ARRAY[E'7']::bigint[], ARRAY[E'$1']::bigint[],
                (SELECT current_setting('n_and_i.values')::json[]))
            WITH ORDINALITY AS given (key, version, value, position)
        LIMIT 1
    ), unlocked AS (
        SELECT writes.* FROM writes JOIN counters AS stored
            ON stored.key = writes.key AND $VERSION # writes.version = 0
        FOR NO KEY UPDATE OF stored SKIP LOCKED
    ), updated AS (
        UPDATE counters AS stored SET version = stored.version + 1, value = unlocked.value
        FROM unlocked WHERE stored.key = unlocked.key
        RETURNING unlocked.position, $VERSION AS version
    ), missing AS (
        SELECT DISTINCT ON (key) * FROM writes WHERE version IS NULL AND is_current ORDER BY key
    ), inserted AS (
        INSERT INTO counters AS stored (key, version, value)
        SELECT key, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, value FROM missing
        ON CONFLICT (key) DO NOTHING
        RETURNING key, $VERSION AS version
    ), written AS (
        SELECT position, version FROM updated UNION ALL
        SELECT missing.position, inserted.version FROM inserted JOIN missing USING (key)
    )
    SELECT written.version, writes.is_current FROM writes LEFT JOIN written USING (position)
    ORDER BY position";
/// Adds 1 to each counter, and leaves its version alone.
const ADD: &str = "UPDATE counters SET value = to_json(value::text::bigint + 1)";

#[tokio::test]
async fn an_update_after_an_operators_correction_fails_once_and_then_builds_on_it() {
    let database = Database::new();
    let pool = database.pool(1);
    let worker = Worker::start(&pool).await;
    worker.write(7, 1).await;
    execute(&pool, "UPDATE accounts SET value = '100'").await;
    assert_eq!(worker.read(7).await, 1, "a read must come from memory");

    let add = |balance: &mut i64| {
        *balance += 1;
        Ok::<_, Infallible>(*balance)
    };
    let first = worker.state().update(&7, add).await;
    assert!(matches!(first, Err(StateError::Conflict)), "{first:?}");
    assert_eq!(worker.state().update(&7, add).await.unwrap(), Ok(101));
    assert_eq!(ask(&pool, "SELECT value::text FROM accounts").await, "101");
}

/// Skips so much time that a worker reloads its values.
async fn skip_six_minutes() {
    time::pause();
    time::advance(Duration::from_mins(6)).await;
    time::resume();
}

#[tokio::test]
async fn a_correction_reaches_watchers_and_refused_updates_without_a_conflict() {
    let database = Database::new();
    let pool = database.pool(1);
    let worker = Worker::start(&pool).await;
    let mut watch = until_ok(async || worker.state().watch(&7).await).await;
    assert_eq!(watch.next().await.as_deref(), Some(&0));
    let pay = |balance: &mut i64| {
        if *balance < 5 {
            return Err("insufficient funds");
        }
        *balance -= 5;
        Ok(*balance)
    };
    execute(&pool, "INSERT INTO accounts VALUES (7, 1, '100')").await;
    assert_eq!(worker.state().update(&7, pay).await.unwrap(), Err("insufficient funds"));

    skip_six_minutes().await;
    let corrected = time::timeout(Duration::from_mins(2), watch.next()).await.expect("a reload");
    assert_eq!(corrected.as_deref(), Some(&100));
    assert_eq!(worker.state().update(&7, pay).await.unwrap(), Ok(95));
    assert_eq!(ask(&pool, "SELECT value::text FROM accounts").await, "95");
}

#[tokio::test]
async fn a_reload_keeps_a_value_that_row_security_has_hidden() {
    let database = Database::new();
    let admin = database.pool(1);
    let (user, pool) = database.user().await;
    execute(&admin, &format!("GRANT CREATE ON SCHEMA public TO {user}")).await;
    let worker = Worker::start(&pool).await;
    worker.write(7, 9).await;
    let _keeps_key_in_memory = worker.state().watch(&7).await.unwrap();
    let hide = "ALTER TABLE accounts ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
    execute(&admin, hide).await;

    skip_six_minutes().await;
    let has_reloaded = format!(
        "SELECT bool_or(query LIKE '%polrelid%' AND state = 'idle')
        FROM pg_stat_activity WHERE usename = '{user}'"
    );
    comes_true(&admin, &has_reloaded).await;
    assert_eq!(worker.read(7).await, 9);
}

#[tokio::test]
async fn an_update_that_commits_during_the_statement_of_a_save_is_not_overwritten() {
    let (database, pool, storage) = counters().await;
    // Pause the save after it has taken its snapshot, and before it locks the row. The operator's
    // session holds the advisory lock, and so passes the trigger.
    let pause = "INSERT INTO counters VALUES (7, 1, '1');
        CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE TRIGGER pause BEFORE UPDATE ON counters EXECUTE FUNCTION pause();
        SELECT pg_advisory_lock(1)";
    let operator = database.pool(1);
    execute(&operator, pause).await;
    let from = version_of(&storage, 7).await;
    let correct = async {
        comes_true(&pool, &waiting_for("advisory", "count(*) > 0")).await;
        execute(&operator, "UPDATE counters SET value = '100'").await;
        execute(&operator, "SELECT pg_advisory_unlock(1)").await;
    };
    // On a busy machine, the paused statement can time out before the correction.
    let saving = until_ok(async || match save(&storage, 7, 2, from).await {
        Ok(_) => panic!("the correction was overwritten"),
        Err(SaveError::Conflict) => Ok(()),
        Err(error) => Err(error),
    });
    tokio::join!(saving, correct);
    assert_eq!(sum(&pool).await, "100");
}

/// Counts what several writers have added to the counter 7.
#[derive(Default)]
struct Additions {
    acknowledged: Cell<i64>,
    /// The saves that have timed out, as they can on a busy machine.
    uncertain: Cell<i64>,
}

impl Additions {
    /// Repeats `attempt` until 20 of its additions have been acknowledged.
    async fn make(&self, attempt: impl AsyncFn() -> Result<Version, SaveError>) {
        let started = Instant::now();
        for _ in 0..20 {
            while let Err(error) = attempt().await {
                assert!(started.elapsed() < Duration::from_mins(3), "{error:?}");
                if matches!(error, SaveError::Unknown(_)) {
                    self.uncertain.update(|count| count + 1);
                }
            }
            self.acknowledged.update(|count| count + 1);
        }
    }

    async fn by_storage(&self, pool: &PgPool) {
        let storage = Counters::connect(pool, "counters").await.unwrap();
        self.make(async || {
            let (value, from) = storage.load(&7).await.map_err(SaveError::Rejected)?;
            save(&storage, 7, value + 1, from).await
        })
        .await;
    }

    async fn by_storage_of_last_release(&self, pool: &PgPool) {
        let load = format!(
            "SELECT {VERSION_OF_LAST_RELEASE} || ' ' || value::text::int + 1 FROM counters AS stored"
        );
        let save = SAVE_OF_LAST_RELEASE.replace("$VERSION", VERSION_OF_LAST_RELEASE);
        self.make(async || {
            let loaded = ask(pool, &load).await;
            let (from, value) = loaded.split_once(' ').unwrap();
            let sql = save.replace("$1", from).replace("$2", value);
            let row = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(pool).await.unwrap();
            row.get::<Version, _>(0).map(Some).ok_or(SaveError::Conflict)
        })
        .await;
    }

    /// Lets psql keep running `update` at `url` until `saves` has ended.
    async fn by_psql_during(
        &self,
        database: &Database,
        url: &str,
        update: &str,
        saves: impl Future,
    ) {
        const UPDATES: u8 = 20;
        let is_done = Cell::new(false);
        let saving = async {
            saves.await;
            is_done.set(true);
        };
        let updating = async {
            while !is_done.get() {
                let mut psql = database.client("psql");
                psql.args(["--dbname", url, "--set=ON_ERROR_STOP=1"]);
                for _ in 0..UPDATES {
                    psql.args(["--command", update]);
                }
                assert!(spawn_blocking(move || psql.status()).await.unwrap().unwrap().success());
                self.acknowledged.update(|count| count + i64::from(UPDATES));
            }
        };
        tokio::join!(saving, updating);
    }

    async fn assert_stored(&self, pool: &PgPool) {
        let stored: i64 = sum(pool).await.parse().unwrap();
        let expected = self.acknowledged.get()..=self.acknowledged.get() + self.uncertain.get();
        assert!(expected.contains(&stored), "{stored} additions are stored, of {expected:?}");
    }
}

async fn database_with_a_counter() -> (Database, PgPool) {
    let (database, pool, _) = counters().await;
    execute(&pool, "INSERT INTO counters VALUES (7, 1, '0')").await;
    (database, pool)
}

#[tokio::test]
async fn two_storages_and_psql_lose_no_addition_to_one_key_directly_or_through_pgbouncer() {
    let (database, admin) = database_with_a_counter().await;
    let pooler = pooler::start(&database, "transaction");
    let additions = Additions::default();
    for url in [database.url(), pooler.url("postgres:secret", "service")] {
        let pool = crate::pool(&url, 1);
        let saves = join_all([additions.by_storage(&pool), additions.by_storage(&pool)]);
        additions.by_psql_during(&database, &url, ADD, saves).await;
        additions.assert_stored(&admin).await;
    }
}

#[tokio::test]
async fn no_addition_is_lost_beside_psql_and_a_storage_of_the_last_release() {
    let (database, pool) = database_with_a_counter().await;
    let additions = Additions::default();
    let add_beside = async |update: &str| {
        let saves = join(additions.by_storage(&pool), additions.by_storage_of_last_release(&pool));
        additions.by_psql_during(&database, &database.url(), update, saves).await;
        additions.assert_stored(&pool).await;
    };
    add_beside(&format!("{ADD}, version = version + 1")).await;
    let raises = ask(&pool, "SELECT (version - 1)::text FROM counters").await;
    assert_eq!(raises, sum(&pool).await, "each write must raise the column by one");
    add_beside(ADD).await;
}

#[tokio::test]
async fn a_save_returns_the_version_of_the_text_that_jsonb_or_a_before_trigger_has_stored() {
    let database = Database::new();
    let pool = database.pool(1);
    // `jsonb` puts a space after the comma.
    let tables = "CREATE TABLE reformatted (key bigint PRIMARY KEY, version bigint, value jsonb);
        CREATE TABLE rewritten (key bigint PRIMARY KEY, version bigint, value json);
        CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN new.value = json_build_array(new.value -> 0, 9); RETURN new; END';
        CREATE TRIGGER stamp BEFORE INSERT OR UPDATE ON rewritten
            FOR EACH ROW EXECUTE FUNCTION stamp()";
    execute(&pool, tables).await;
    for (table, stored) in [("reformatted", [2, 0]), ("rewritten", [2, 9])] {
        let storage = PostgresStorage::<i64, [i64; 2]>::connect(&pool, table).await.unwrap();
        let mut version = None;
        for count in 0..3 {
            version = save(&storage, 7, [count, 0], version).await.expect(table);
        }
        assert_eq!(storage.load(&7).await.unwrap(), (stored, version), "{table}");
    }
}

#[tokio::test]
async fn the_change_of_an_after_trigger_counts_as_another_programs() {
    let (_database, pool, storage) = counters().await;
    let trigger = "CREATE FUNCTION correct() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN UPDATE counters SET value = '100'; RETURN NULL; END $$;
        CREATE TRIGGER correct AFTER INSERT ON counters EXECUTE FUNCTION correct()";
    execute(&pool, trigger).await;
    let from = save(&storage, 7, 1, None).await.unwrap();
    assert!(matches!(save(&storage, 7, 2, from).await, Err(SaveError::Conflict)));
    assert_eq!(sum(&pool).await, "100");
}

#[tokio::test]
async fn a_change_that_leaves_the_value_alone_causes_no_conflict() {
    let (_database, pool, storage) = counters().await;
    let mut version = save(&storage, 7, 0, None).await.unwrap();
    for change in [
        "ALTER TABLE counters ADD note text; UPDATE counters SET note = 'checked'",
        "ALTER TABLE counters ADD due bigint GENERATED ALWAYS AS (value::text::bigint) STORED",
        "UPDATE counters SET value = value",
        "VACUUM FULL counters",
    ] {
        execute(&pool, change).await;
        version = save(&storage, 7, 1, version).await.expect(change);
    }
}

/// PostgreSQL stores large values outside their table, so it may scan a table that holds gigabytes.
#[tokio::test]
async fn a_save_or_load_that_scans_the_table_hashes_only_the_values_of_its_own_keys() {
    let (database, pool, _) = counters().await;
    // This function takes the place of the built-in one, and fails for the value of the key 1.
    let setup = format!(
        "INSERT INTO counters VALUES (1, 1, '-1'), (7, 1, '0');
        CREATE FUNCTION public.hashtextextended(text, bigint) RETURNS bigint
            LANGUAGE plpgsql IMMUTABLE COST 1 AS $$ BEGIN
                ASSERT $1 <> '-1', 'the value of the key 1 was hashed';
                RETURN pg_catalog.hashtextextended($1, $2);
            END $$;
        ALTER DATABASE {0} SET search_path = public, pg_catalog;
        ALTER DATABASE {0} SET enable_nestloop = off;
        ALTER DATABASE {0} SET enable_indexscan = off;
        ALTER DATABASE {0} SET enable_bitmapscan = off;
        ALTER DATABASE {0} SET jit = off",
        database.name()
    );
    execute(&pool, &setup).await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    save(&storage, 7, 1, version_of(&storage, 7).await).await.unwrap();
    let error = storage.load(&1).await.unwrap_err();
    assert!(error.to_string().contains("was hashed"), "{error}");
}
