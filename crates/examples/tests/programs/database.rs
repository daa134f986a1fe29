//! The PostgreSQL database of an example.

use std::process::Stdio;

use n_and_i_test_support::{PostgresServer, TestDatabase, eventually};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::runtime::Runtime;

pub(super) enum Database {
    Shared(TestDatabase),
    /// For a test that stops the server.
    Dedicated(PostgresServer),
}

impl Database {
    pub(super) fn shared() -> Self {
        Self::Shared(TestDatabase::create())
    }

    pub(super) fn dedicated() -> Self {
        Self::Dedicated(PostgresServer::start())
    }

    /// Runs the first block of SQL in a guide.
    pub(super) fn with_tables_of(self, guide: &str) -> Self {
        let (_, schema) = guide.split_once("<<'SQL'\n").unwrap();
        let (schema, _) = schema.split_once("\nSQL\n").unwrap();
        self.sql(schema);
        self
    }

    /// Runs a guide's `ALTER ROLE worker` for the tests' role. Other tests share that role, so the
    /// setting applies only in this database.
    pub(super) fn alter_role_as_in(&self, guide: &str) {
        let (_, rest) = guide.split_once("`ALTER ROLE worker ").unwrap();
        let (setting, _) = rest.split_once('`').unwrap();
        let name = self.sql("SELECT current_database()");
        self.sql(&format!(r#"ALTER ROLE CURRENT_USER IN DATABASE "{name}" {setting}"#));
    }

    pub(super) fn url(&self) -> String {
        match self {
            Self::Shared(database) => database.url(),
            Self::Dedicated(server) => server.url("postgres"),
        }
    }

    pub(super) fn server(&mut self) -> &mut PostgresServer {
        let Self::Dedicated(server) = self else { panic!("other tests use this server") };
        server
    }

    /// Locks the rows of a query in another transaction, until the result is dropped.
    pub(super) fn lock_rows(&self, query: &str) -> Transaction {
        self.begin(&format!("{query} FOR UPDATE"))
    }

    /// Runs a statement in a transaction that stays open.
    pub(super) fn begin(&self, statement: &str) -> Transaction {
        let runtime = Runtime::new().unwrap();
        let mut connection = runtime.block_on(PgConnection::connect(&self.url())).unwrap();
        let begin = sqlx::raw_sql(AssertSqlSafe(format!("BEGIN; {statement}")));
        runtime.block_on(begin.execute(&mut connection)).unwrap();
        Transaction { connection, runtime }
    }

    /// Imitates a switchover whose name moves late: ends all sessions, and makes new ones read-only
    /// until `has_failed` returns true. The sessions that began meanwhile stay read-only.
    pub(super) fn switch_over(&self, has_failed: impl Fn() -> bool) {
        let name = self.sql("SELECT current_database()");
        let set_read_only = |value| {
            self.sql(&format!(
                r#"SET TRANSACTION READ WRITE;
                ALTER DATABASE "{name}" SET default_transaction_read_only = {value}"#
            ));
        };
        set_read_only(true);
        self.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE datname = current_database() AND pid <> pg_backend_pid()",
        );
        eventually("the service notices the read-only database", || has_failed().then_some(()));
        set_read_only(false);
    }

    /// Runs a statement, and returns its rows.
    pub(super) fn sql(&self, sql: &str) -> String {
        let mut psql = match self {
            Self::Shared(database) => database.client("psql"),
            Self::Dedicated(server) => server.client("psql", "postgres"),
        };
        let output = psql.args(["-Atc", sql]).stdout(Stdio::piped()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

/// An open transaction. Dropping it rolls it back.
pub(super) struct Transaction {
    connection: PgConnection,
    runtime: Runtime,
}

impl Transaction {
    pub(super) fn commit(mut self) {
        self.runtime.block_on(sqlx::raw_sql("COMMIT").execute(&mut self.connection)).unwrap();
    }
}
