//! How `PostgresStorage::connect` creates and checks its table.

use futures_util::future::join_all;
use n_and_i::Storage;
use n_and_i_test_support::Log;
use tracing::instrument::WithSubscriber;

use super::{Counters, assert_failed, counters, increment_all, save, sum};
use crate::connections::warns_of;
use crate::events::assert_documented;
use crate::{Database, ask, execute};

const LAYOUTS: &str = include_str!("../../../../docs/internals/layouts.md");

#[tokio::test]
async fn workers_that_start_at_once_create_one_table() {
    let database = Database::new();
    let pool = database.pool(1);
    for storage in join_all((0..6).map(|_| Counters::connect(&pool, "counters"))).await {
        storage.unwrap();
    }
}

#[tokio::test]
async fn connect_waits_while_the_server_is_read_only() {
    let (database, ..) = counters().await;
    let (admin, pool, log) = (database.pool(1), database.pool(1), Log::default());
    let fence = format!("ALTER DATABASE {} SET default_transaction_read_only", database.name());
    execute(&admin, &format!("{fence} = on")).await;
    let (connected, ()) =
        tokio::join!(Counters::connect(&pool, "counters").with_subscriber(log.clone()), async {
            warns_of(&log, "read-only").await;
            execute(&admin, &format!("{fence} = off")).await;
        });
    save(&connected.unwrap(), 7, 1, None).await.unwrap();
}

#[tokio::test]
async fn the_documented_layout_serves_a_user_who_may_not_create_tables() {
    let database = Database::new();
    let admin = database.pool(1);
    let (user, pool) = database.user().await;
    execute(&admin, "REVOKE CREATE ON SCHEMA public FROM PUBLIC").await;
    let refusal = async || Counters::connect(&pool, "accounts").await.unwrap_err().to_string();
    let error = refusal().await;
    assert!(
        error.contains(r#"in a migration: CREATE TABLE IF NOT EXISTS "accounts" ("#),
        "{error}"
    );

    let layout = LAYOUTS.lines().find(|line| line.starts_with("CREATE TABLE accounts"));
    execute(&admin, layout.unwrap()).await;
    execute(&admin, &format!("GRANT SELECT, UPDATE ON accounts TO {user}")).await;
    let error = refusal().await;
    assert!(error.contains("needs SELECT, INSERT and UPDATE"), "{error}");

    execute(&admin, &format!("GRANT INSERT ON accounts TO {user}")).await;
    execute(&admin, "INSERT INTO accounts VALUES (1, 0, '41')").await;
    let storage = Counters::connect(&pool, "accounts").await.unwrap();
    assert_failed(&increment_all(&storage, 2).await, &[]);
    let row = "SELECT ROW(version, value)::text FROM accounts WHERE key = 1";
    assert_eq!(ask(&admin, row).await, "(1,42)");
}

#[tokio::test]
async fn a_migration_may_use_jsonb_more_columns_and_partitions() {
    let database = Database::new();
    let pool = database.pool(1);
    let migration = "CREATE TABLE counters (created timestamptz NOT NULL DEFAULT now(),
            position int, value jsonb NOT NULL, version bigint NOT NULL, key bigint PRIMARY KEY)
            PARTITION BY HASH (key);
        CREATE TABLE even PARTITION OF counters FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE odd PARTITION OF counters FOR VALUES WITH (MODULUS 2, REMAINDER 1)";
    execute(&pool, migration).await;
    let storage = Counters::connect(&pool, "counters").await.unwrap();
    for _ in 0..2 {
        assert_failed(&increment_all(&storage, 20).await, &[]);
    }
    assert_eq!(sum(&pool).await, "40");
}

#[tokio::test]
async fn an_unusable_table_is_refused_with_the_remedy() {
    let database = Database::new();
    let pool = database.pool(1);
    for (definition, cause) in [
        ("TABLE t (id bigint PRIMARY KEY)", "it has (). The layout must be \"t\" (key bigint"),
        ("TABLE t (key text PRIMARY KEY, version bigint, value json)", "it has (key text, "),
        ("TABLE t (key bigint, version bigint, value json)", "must be its primary key"),
        ("UNLOGGED TABLE t (key bigint PRIMARY KEY, version bigint, value json)", "unlogged"),
    ] {
        execute(&pool, &format!("DROP TABLE IF EXISTS t; CREATE {definition}")).await;
        let error = Counters::connect(&pool, "t").await.unwrap_err().to_string();
        assert!(error.contains(cause), "{definition}: {error}");
    }
    Counters::connect(&pool, &"x".repeat(63)).await.unwrap();
    for name in ["", "a.", "a.b.c", "a\0b", &"x".repeat(64)] {
        let error = Counters::connect(&pool, name).await.unwrap_err().to_string();
        assert!(error.contains("`name` or `schema.name`"), "{name:?}: {error}");
    }
}

#[tokio::test]
async fn a_table_with_a_stray_character_in_its_name_is_opened_but_not_created() {
    let (_database, pool, _) = counters().await;
    for name in [
        "public.counters\r",
        "counters ",
        "public. counters",
        "\u{feff}public.counters",
        "coun\u{200b}ters",
    ] {
        let error = Counters::connect(&pool, name).await.unwrap_err().to_string();
        assert!(error.contains(&format!("{name:?}")) && error.contains("invisible"), "{error}");
    }
    let tables = "SELECT string_agg(tablename, ',') FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(ask(&pool, tables).await, "counters");

    let existing = "CREATE TABLE \"counters\r\" (LIKE counters INCLUDING ALL);
        INSERT INTO \"counters\r\" (key, version, value) VALUES (1, 0, '41')";
    execute(&pool, existing).await;
    let storage = Counters::connect(&pool, "public.counters\r").await.unwrap();
    assert_eq!(storage.load(&1).await.unwrap().0, 41);
}

#[tokio::test]
async fn a_second_table_on_another_search_path_is_logged_with_its_full_name() {
    const CREATED: &str = "PostgreSQL table was created";
    let (database, admin, _) = counters().await;
    let (user, pool) = database.user().await;
    let own_schema = format!(
        "CREATE SCHEMA rollout AUTHORIZATION {user}; ALTER ROLE {user} SET search_path = rollout;
        GRANT SELECT, INSERT, UPDATE ON counters TO {user}"
    );
    execute(&admin, &own_schema).await;
    let log = Log::default();
    for (name, created) in [("public.counters", 0), ("counters", 1), ("counters", 1)] {
        Counters::connect(&pool, name).with_subscriber(log.clone()).await.unwrap();
        assert_eq!(log.count(CREATED), created, "{name}");
    }
    assert_documented(&log.find(CREATED).unwrap());
    assert_eq!(log.find(CREATED).unwrap().fields["table"], "rollout.counters");
}

#[tokio::test]
async fn connect_warns_exactly_if_the_table_cannot_store_a_new_key() {
    let database = Database::new();
    let admin = database.pool(1);
    let (_, pool) = database.user().await;
    let fill = "ALTER TABLE t ADD owner text NOT NULL;
        CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.owner = user; RETURN new; END';
        CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fill()";
    for (change, cause) in [
        ("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (key) DEFERRABLE", Some("t_pkey")),
        ("ALTER TABLE t ADD UNIQUE (key) DEFERRABLE", Some("is deferrable")),
        ("ALTER TABLE t ADD UNIQUE (key, version) DEFERRABLE", None),
        (
            "REVOKE ALL ON t FROM PUBLIC; GRANT ALL (key, version, value) ON t TO PUBLIC",
            Some("columns"),
        ),
        ("REVOKE UPDATE ON t FROM PUBLIC; GRANT UPDATE (version, value) ON t TO PUBLIC", None),
        ("ALTER TABLE t ADD owner text NOT NULL", Some("owner is NOT NULL")),
        (
            "ALTER TABLE t ADD a int NOT NULL DEFAULT 0, ADD b int GENERATED ALWAYS AS IDENTITY",
            None,
        ),
        (fill, None),
    ] {
        let table = "DROP TABLE IF EXISTS t;
            CREATE TABLE t (key bigint PRIMARY KEY, version bigint NOT NULL, value json NOT NULL);
            GRANT SELECT, INSERT, UPDATE ON t TO PUBLIC";
        execute(&admin, &format!("{table}; {change}")).await;
        let log = Log::default();
        let storage = Counters::connect(&pool, "t").with_subscriber(log.clone()).await.unwrap();
        let warning = log.find("PostgreSQL table cannot store new keys");
        match (cause, warning, save(&storage, 7, 1, None).await) {
            (None, None, Ok(_)) => {}
            (Some(cause), Some(warning), Err(_)) if warning.fields["error"].contains(cause) => {
                assert_documented(&warning);
                assert_eq!(warning.fields["table"], "public.t");
            }
            other => panic!("{change}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn a_table_name_is_quoted_and_never_run_as_sql() {
    let (_database, pool, _) = counters().await;
    execute(&pool, "CREATE SCHEMA billing").await;
    // `writes` is also a name within the statement that saves.
    let names = ["Counters", "order", "writes", "billing.counters", r#"a "b" 'c' \ {d}; -- %s"#];
    for name in names {
        let storage = Counters::connect(&pool, name).await.unwrap();
        let inserted = save(&storage, 7, 1, None).await.unwrap();
        let updated = save(&storage, 7, 2, inserted).await.unwrap();
        assert_eq!(storage.load(&7).await.unwrap(), (2, updated), "{name}");
    }
    let tables = "SELECT string_agg(replace(schemaname || '.', 'public.', '') || relname, '|'
        ORDER BY relid) FROM pg_stat_user_tables";
    assert_eq!(ask(&pool, tables).await, format!("counters|{}", names.join("|")));
    assert_eq!(sum(&pool).await, "0");
}
