//! Checks which databases and users `connect` refuses, and that each error names the remedy.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_postgres::{ConnectError, PostgresRegistry};
use n_and_i_test_support::{Group, eventually_async};

use super::owner::Owner;
use super::upgrade::{DISK_FULL, database_with};
use super::{Database, ask, execute};

const INTERVAL: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_user_who_may_not_create_tables_gets_errors_with_the_sql_that_fixes_them() {
    let database = Database::new();
    let admin = database.pool(1);
    let (user, workers) = database.user().await;
    let error = PostgresRegistry::connect(&workers).await.unwrap_err();
    let ConnectError::NotCreated { sql, .. } = error else { panic!("{error}") };

    // Let an administrator install the schema, as a migration would.
    execute(&admin, sql).await;
    let error = PostgresRegistry::connect(&workers).await.unwrap_err();
    assert!(matches!(error, ConnectError::Refused { .. }), "{error}");
    assert!(error.to_string().contains("GRANT USAGE ON SCHEMA n_and_i"), "{error}");
    execute(&admin, "REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA n_and_i FROM PUBLIC").await;
    let advice = error.to_string().replace("TO worker", &format!("TO {user}"));
    execute(&admin, &advice[advice.find("GRANT").unwrap()..]).await;
    PostgresRegistry::connect(&workers).await.unwrap();
    assert_eq!(ask(&admin, "SELECT count(*)::text FROM n_and_i.groups_1").await, "0");
    Owner::start(&workers).await.assert_renews().await;
}

#[tokio::test]
async fn a_user_who_may_not_repair_the_schema_gets_an_error_that_names_the_migration() {
    let database = Database::new();
    let admin = database.pool(1);
    execute(&admin, PostgresRegistry::SCHEMA).await;
    execute(&admin, "GRANT USAGE ON SCHEMA n_and_i TO PUBLIC").await;
    execute(&admin, "GRANT ALL ON ALL TABLES IN SCHEMA n_and_i TO PUBLIC").await;
    execute(&admin, "GRANT EXECUTE ON ALL ROUTINES IN SCHEMA n_and_i TO PUBLIC").await;
    execute(&admin, "DROP TABLE n_and_i.workers_1 CASCADE").await;
    let (_, workers) = database.user().await;
    let error = refusal(&workers).await;
    assert!(error.contains("run PostgresRegistry::SCHEMA"), "{error}");
}

#[tokio::test]
async fn the_sql_statement_in_a_permission_error_lets_the_user_create_the_tables() {
    let empty_schema = "CREATE SCHEMA n_and_i; GRANT USAGE ON SCHEMA n_and_i TO PUBLIC";
    for (before, statement) in [("", "CREATE SCHEMA"), (empty_schema, "GRANT USAGE, CREATE")] {
        let database = Database::new();
        let admin = database.pool(1);
        execute(&admin, before).await;
        let (user, workers) = database.user().await;
        let error = refusal(&workers).await;
        assert_eq!((error.lines().count(), error.matches(';').count()), (1, 1), "{error}");

        let advice = &error[error.find(statement).expect(&error)..];
        execute(&admin, &advice.replace(" worker;", &format!(" {user};"))).await;
        Owner::start(&workers).await.assert_renews().await;
    }
}

#[tokio::test]
async fn a_server_that_lacks_a_feature_is_not_mistaken_for_a_replica() {
    let database = Database::new();
    let pool = database.pool(1);
    let refuse_ddl = "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN RAISE feature_not_supported; END';
        CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()";
    execute(&pool, refuse_ddl).await;
    let error = refusal(&pool).await;
    assert!(error.contains("lacks a feature"), "{error}");
}

#[tokio::test]
async fn an_internal_error_of_the_server_is_not_mistaken_for_a_proxys_outage() {
    let (_database, pool) = database_with(&DISK_FULL.replace("disk_full", "internal_error")).await;
    assert!(refusal(&pool).await.contains("internal_error"));
}

#[tokio::test]
async fn check_reports_a_missing_schema_with_a_remedy() {
    let database = Database::new();
    let mut connection = database.pool(1).acquire().await.unwrap();
    let error = PostgresRegistry::check(&mut connection).await.unwrap_err();
    assert!(matches!(error, ConnectError::Refused { advice, .. } if !advice.is_empty()), "{error}");
}

/// Returns the error that ends `connect`.
pub(crate) async fn refusal(pool: &sqlx::PgPool) -> String {
    let ended =
        tokio::time::timeout(Duration::from_secs(50), PostgresRegistry::connect(pool)).await;
    ended.expect("a permanent error is not retried").unwrap_err().to_string()
}

#[tokio::test]
async fn a_schema_of_another_version_is_refused() {
    let database = Database::new();
    let pool = database.pool(1);
    let registry = PostgresRegistry::connect(&pool).await.unwrap();
    let config = Config::new("old", INTERVAL).unwrap().with_partitions(5).unwrap();
    let mut peers = n_and_i_tokio::discover(registry, config).unwrap();
    while peers.next().await.unwrap().lease().is_none() {}
    // Imitate a later version that has replaced the schema.
    execute(&pool, "CREATE TABLE n_and_i.groups_2 ()").await;
    execute(
        &pool,
        "DROP FUNCTION n_and_i.renew_1, n_and_i.lease_1; DROP TABLE n_and_i.groups_1 CASCADE",
    )
    .await;
    let handle = peers.handle();
    let is_refused = || {
        let error = handle.last_error()?.to_string();
        error.contains("belongs to another version").then_some(())
    };
    eventually_async("the worker is refused", is_refused).await;
    let error = PostgresRegistry::connect(&pool).await.unwrap_err();
    assert!(
        matches!(&error, ConnectError::OtherVersion { table } if table == "groups_2"),
        "{error}"
    );
}

#[tokio::test]
async fn concurrent_connects_to_an_empty_database_all_succeed() {
    let database = Database::new();
    let connect = |_| {
        let pool = database.pool(1);
        tokio::spawn(async move { PostgresRegistry::connect(&pool).await.map(drop) })
    };
    let all: Vec<_> = (0..12).map(connect).collect();
    for one in all {
        one.await.unwrap().unwrap();
    }
}

/// Some databases have other defaults for transactions. Isolation is overridden, and a role can opt
/// out of read-only.
#[tokio::test]
#[ignore = "long run in real time"]
async fn workers_run_on_a_database_that_defaults_to_serializable_and_read_only() {
    let database = Database::new();
    let set = format!(
        "ALTER DATABASE {0} SET default_transaction_isolation = 'serializable';
        ALTER DATABASE {0} SET default_transaction_read_only = on;
        ALTER ROLE postgres IN DATABASE {0} SET default_transaction_read_only = off",
        database.name()
    );
    execute(&database.pool(1), &set).await;
    let registry = PostgresRegistry::connect(&database.pool(8)).await.unwrap();
    let config = Config::new("strict", 4 * INTERVAL).unwrap().with_partitions(64).unwrap();
    let mut group = Group::of(&config);
    for _ in 0..20 {
        group.join(registry.clone(), &config);
    }
    group.settled().await;
    for worker in group.workers() {
        // Look only for errors from these defaults. On a busy machine, a request may also time out.
        let error = group.handle(worker).last_error().map(|error| error.to_string());
        let is_refused =
            |error: &String| ["serialize", "read-only"].iter().any(|word| error.contains(word));
        assert!(!error.as_ref().is_some_and(is_refused), "{error:?}");
    }
}
