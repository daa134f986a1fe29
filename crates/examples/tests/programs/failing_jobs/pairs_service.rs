//! `pairs-service` with a query that fails, at the place that the example marks for it.

use std::env;
use std::time::Duration;

use n_and_i_test_support::{Port, Process, RedisServer, eventually};
use sqlx::PgPool;

use super::command_for;
use crate::database::Database;

copied_example!(example, "pairs-service.rs");

/// Replaces the example's comment.
async fn wait_for_database() {
    let db = PgPool::connect_lazy(&env::var("POSTGRES_URL").unwrap()).unwrap();
    while let Err(error) = sqlx::query("SELECT FROM feeds").execute(&db).await {
        eprintln!("waits for the database: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// An unhandled SIGTERM would kill the service here, but be ignored by a container's first process.
#[test]
fn the_service_handles_sigterm_while_it_waits_for_its_database() {
    let mut command = command_for(example::run);
    let (redis, database, metrics) = (RedisServer::start(), Database::shared(), Port::claim());
    command.env("REDIS_URL", redis.url()).env("POSTGRES_URL", database.url());
    command.env("METRICS_ADDRESS", format!("127.0.0.1:{}", metrics.number()));
    let mut service = Process::start(command.env("HTTP_ADDRESS", "127.0.0.1:0"));
    eventually("it waits", || service.says("waits for the database").then_some(()));

    assert_eq!(service.terminate().code(), Some(0));
    assert_eq!(redis.command::<usize>(&["DBSIZE"]), 0, "it must not have joined");
}
