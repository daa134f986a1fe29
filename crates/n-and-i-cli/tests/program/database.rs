//! A PostgreSQL database of the test's own.

use std::sync::Arc;

use n_and_i_test_support::{PostgresServer, TestDatabase};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::runtime::{Builder, Runtime};

/// A new database, and a runtime for its clients.
pub(crate) struct Database {
    inner: TestDatabase,
    pub(crate) runtime: Runtime,
}

impl Database {
    /// Creates a database on the shared server.
    pub(crate) fn new() -> Self {
        Self::with_runtime(TestDatabase::create())
    }

    /// Creates a database on a server of the test's own.
    pub(crate) fn on(server: &Arc<PostgresServer>) -> Self {
        Self::with_runtime(TestDatabase::create_on(server))
    }

    fn with_runtime(inner: TestDatabase) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Self { inner, runtime }
    }

    /// Returns the database's name, which also suits as a unique name for a role.
    pub(crate) fn name(&self) -> &str {
        self.inner.name()
    }

    pub(crate) fn url(&self) -> String {
        self.inner.url()
    }

    /// For another user.
    pub(crate) fn url_of(&self, user: &str) -> String {
        self.inner.url_of(user)
    }

    pub(crate) fn execute(&self, sql: &str) {
        let done = self.runtime.block_on(async {
            let mut connection = PgConnection::connect(&self.url()).await?;
            sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut connection).await
        });
        done.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }
}
