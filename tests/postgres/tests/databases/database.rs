//! Gives each test its own database, and has shorthands for running SQL.

use std::sync::Arc;

use n_and_i_test_support::{PostgresServer, unique_name};
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgPool, Row};

/// A new database on the server that tests share. The server stops when its last `Database` is
/// dropped.
pub(crate) struct Database {
    pub(crate) server: Arc<PostgresServer>,
    pub(crate) name: String,
}

impl Database {
    pub(crate) async fn new() -> Self {
        let (server, name) = (PostgresServer::shared(), unique_name("db").replace('-', "_"));
        execute(&pool(&server.url("postgres"), 1), &format!("CREATE DATABASE {name}")).await;
        Self { server, name }
    }

    /// Creates a role without privileges. Returns its name and a pool that logs in with it.
    pub(crate) async fn user(&self) -> (String, PgPool) {
        let user = format!("user_{}", self.name);
        execute(&self.pool(1), &format!("CREATE ROLE {user} LOGIN")).await;
        let url = self.server.url(&self.name).replace("postgres@", &format!("{user}@"));
        (user, pool(&url, 1))
    }

    /// Terminates all sessions in this database.
    pub(crate) async fn end_sessions(&self) {
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()";
        execute(&self.pool(1), end).await;
    }

    pub(crate) fn pool(&self, connections: u32) -> PgPool {
        pool(&self.server.url(&self.name), connections)
    }
}

/// Returns a pool that connects on first use.
pub(crate) fn pool(url: &str, connections: u32) -> PgPool {
    PgPoolOptions::new().max_connections(connections).connect_lazy(url).unwrap()
}

pub(crate) async fn execute(pool: &PgPool, sql: &str) {
    let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(pool).await;
    done.unwrap_or_else(|error| panic!("{sql}: {error}"));
}

/// Runs a query, and returns the first column of its first row, which must be text.
pub(crate) async fn ask(pool: &PgPool, sql: &str) -> String {
    try_to_ask(pool, sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"))
}

pub(crate) async fn try_to_ask(pool: &PgPool, sql: &str) -> sqlx::Result<String> {
    sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(pool).await?.try_get(0)
}
