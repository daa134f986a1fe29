//! Restores a dump, with and without stopping the worker.

use std::process::Command;

use n_and_i_postgres::PostgresRegistry;
use tempfile::NamedTempFile;

use super::quoted;
use super::worker::Worker;
use crate::{Database, execute};

const OVERWRITTEN: i64 = 1;
const DELETED: i64 = 2;

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Dumps two balances of 100, and then damages both. Returns a worker that has seen the damage,
/// and the page's command that restores the dump.
async fn dump_and_damage(database: &Database) -> (Worker, Command) {
    let pool = database.pool(1);
    let worker = Worker::start(&pool).await;
    execute(&pool, PostgresRegistry::SCHEMA).await;
    execute(&pool, &format!("INSERT INTO accounts VALUES ({DELETED}, 1, '100')")).await;
    worker.write(OVERWRITTEN, 100).await;

    let file = NamedTempFile::new().unwrap();
    let mut dump = database.client("pg_dump");
    run(dump.args(["--format=custom", "--exclude-schema=n_and_i"]).stdout(file.reopen().unwrap()));

    worker.write(OVERWRITTEN, 5).await;
    execute(&pool, &format!("DELETE FROM accounts WHERE key = {DELETED}")).await;
    assert_eq!(balances(&worker).await, [5, 0]);

    let mut restore = database.client("pg_restore");
    restore.args(quoted("\npg_restore ", " --dbname").split(' ')).stdin(file.reopen().unwrap());
    (worker, restore)
}

async fn balances(worker: &Worker) -> [i64; 2] {
    [worker.read(OVERWRITTEN).await, worker.read(DELETED).await]
}

#[tokio::test]
async fn a_worker_that_runs_through_a_restore_serves_stale_and_empty_values() {
    let database = Database::new();
    let (worker, mut restore) = dump_and_damage(&database).await;
    run(&mut restore);
    assert_eq!(balances(&worker).await, [5, 0]);
}

#[tokio::test]
async fn a_worker_that_starts_after_a_restore_serves_the_restored_values() {
    let database = Database::new();
    let (worker, mut restore) = dump_and_damage(&database).await;
    drop(worker);
    run(&mut restore);

    let worker = Worker::start(&database.pool(1)).await;
    assert_eq!(balances(&worker).await, [100, 100]);
    worker.write(DELETED, 95).await;
    assert_eq!(balances(&worker).await, [100, 95]);
}
