//! The current code reads the tables of `PostgresStorage` and the log of grants that `bb351fdb` stored.

use std::collections::BTreeSet;

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::{Config, Registry};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, TestDatabase};

use super::{program, query, run};

/// A dump of the tables after `key-types` had appended `first`.
const TABLES: &str = include_str!("../../format-6/storage-tables.sql");
/// The hash of two replicas of `stock`. A line has a field, a tab and the value.
const LEASE_TABLE: &str = include_str!("../../format-6/lease-table.txt");

/// Runs `key-types`, and returns its output.
fn append(database: &TestDatabase, text: &str) -> String {
    run(program("key-types").args([&database.url(), text]))
}

/// Selects these columns from the row of each table.
fn select_from_all(database: &TestDatabase, columns: &str) -> Vec<String> {
    let names =
        "SELECT quote_ident(tablename) FROM pg_tables WHERE schemaname = 'public' ORDER BY 1";
    let select = |table| query(database, &format!("SELECT {columns} FROM {table}"));
    let rows: Vec<_> = query(database, names).lines().map(select).collect();
    assert_eq!(rows.len(), TABLES.matches("CREATE TABLE").count());
    rows
}

#[test]
fn released_rows_are_loaded_and_saved_with_the_next_version() {
    let database = TestDatabase::create();
    query(&database, TABLES);
    let next_versions = select_from_all(&database, "version + 1");

    let output = append(&database, "second");
    assert!(output.lines().all(|line| line.ends_with(": first second")), "{output}");
    assert_eq!(select_from_all(&database, "version"), next_versions);
}

/// After a rollback, released code must find tables and rows as it would have written them.
#[test]
fn new_tables_have_the_released_columns_keys_and_values() {
    let database = TestDatabase::create();
    let released = TestDatabase::create();
    query(&released, TABLES);
    append(&database, "first");

    let columns =
        "tableoid::regclass, key, value, pg_typeof(key), pg_typeof(version), pg_typeof(value)";
    let expected = select_from_all(&released, columns);
    assert_eq!(select_from_all(&database, columns), expected);
}

#[tokio::test]
async fn a_released_log_names_the_workers_with_a_grant_after_each_token() {
    let server = RedisServer::start();
    for line in LEASE_TABLE.lines() {
        let (field, value) = line.split_once('\t').unwrap();
        server.command::<()>(&["HSET", "{stock}:guard", field, value]);
    }
    let registry = RedisRegistry::from_client(server.client());
    let config = Config::partitioned("stock", 2).unwrap();
    let reply = registry.view(config.group(), ViewRequest::Read).await;
    let Ok(ViewReply::View(whole)) = reply else { panic!("{reply:?}") };

    // Tokens and workers alternate.
    let log: String = server.command(&["HGET", "{stock}:guard", "grants"]);
    let words: Vec<_> = log.split_whitespace().collect();
    for (position, token) in words.iter().enumerate().step_by(2) {
        let token = token.parse().unwrap();
        let request = ViewRequest::ReadChanges { era: whole.era, token, workers: Vec::new() };
        let reply = registry.view(config.group(), request).await;
        let Ok(ViewReply::Changes { view, workers: 2 }) = reply else { panic!("{reply:?}") };
        let listed: BTreeSet<_> = view.workers.iter().map(|worker| worker.id.to_string()).collect();
        let granted = words[position + 1..].iter().step_by(2).map(ToString::to_string);
        assert_eq!(listed, granted.collect());
    }
}
