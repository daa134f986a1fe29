//! Gives each test its own database, and has shorthands for running SQL.

use std::ops::Deref;
use std::time::Duration;

use n_and_i_test_support::TestDatabase;
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgPool, Row};
use tokio::time::{sleep, timeout};

/// A wait so long that only a real failure reaches its end.
const LIMIT: Duration = Duration::from_mins(3);

/// A [`TestDatabase`] with pools.
pub(crate) struct Database(TestDatabase);

impl Database {
    pub(crate) fn new() -> Self {
        Self(TestDatabase::create())
    }

    /// Creates a role without privileges. Returns its name and a pool that logs in with it.
    pub(crate) async fn user(&self) -> (String, PgPool) {
        let user = format!("user_{}", self.name());
        execute(&self.pool(1), &format!("CREATE ROLE {user} LOGIN")).await;
        let url = self.url_of(&user);
        (user, pool(&url, 1))
    }

    /// Terminates all sessions in this database.
    pub(crate) async fn end_sessions(&self) {
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()";
        execute(&self.pool(1), end).await;
    }

    pub(crate) fn pool(&self, connections: u32) -> PgPool {
        pool(&self.url(), connections)
    }
}

impl Deref for Database {
    type Target = TestDatabase;

    fn deref(&self) -> &TestDatabase {
        &self.0
    }
}

/// Returns a pool that connects on first use.
pub(crate) fn pool(url: &str, connections: u32) -> PgPool {
    PgPoolOptions::new()
        .max_connections(connections)
        .acquire_timeout(LIMIT)
        .connect_lazy(url)
        .unwrap()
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

/// Repeats a query for one boolean until it returns true.
pub(crate) async fn comes_true(pool: &PgPool, query: &str) {
    let sql = format!("SELECT (({query}) IS TRUE)::text");
    let polling = async {
        while ask(pool, &sql).await != "true" {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(LIMIT, polling).await.expect(query);
}

/// Returns a query for `aggregate` over the current database's sessions that wait for `event`,
/// which is a wait event or its type.
pub(crate) fn waiting_for(event: &str, aggregate: &str) -> String {
    format!(
        "SELECT {aggregate} FROM pg_stat_activity
        WHERE datname = current_database() AND '{event}' IN (wait_event, wait_event_type)"
    )
}
