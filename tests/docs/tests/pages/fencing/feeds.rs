//! The page's tables on a real PostgreSQL, and a way to let its statements race.

use std::time::{Duration, Instant};

use n_and_i_test_support::TestDatabase;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::task::JoinHandle;

use super::{statements, statements_under};
use crate::sql::run;

pub(super) const OLD_TOKEN: i64 = 1;
pub(super) const NEW_TOKEN: i64 = 2;
pub(super) const DEADLOCK_DETECTED: &str = "40P01";

/// The number of rows that a statement has changed.
pub(super) type Outcome = sqlx::Result<u64>;

/// Returns the page's insert, and its claim of several tasks.
pub(super) fn insert_and_batch_claim() -> [&'static str; 2] {
    statements_under("### Writes to another table")
}

/// Replaces the parameters of one of the page's statements.
pub(super) fn bind(sql: &str, id: i64, token: i64) -> String {
    sql.replace(":ids", "ARRAY[2, 1]")
        .replace(":id", &id.to_string())
        .replace(":token", &token.to_string())
        .replace(":titles", "'{news, sport, news, weather, sport}'")
        .replace(":title", "'news'")
}

pub(super) fn without(sql: &str, clause: &str) -> String {
    replaced(sql, clause, "")
}

pub(super) fn replaced(sql: &str, clause: &str, replacement: &str) -> String {
    assert!(sql.contains(clause), "{sql} must have {clause}");
    sql.replace(clause, replacement)
}

/// Two feeds that the old owner has claimed, and a table of items with a foreign key to them.
pub(super) struct Feeds {
    pub(super) database: TestDatabase,
    /// The connection whose transaction stays open while another statement starts.
    pub(super) first: PgConnection,
}

impl Feeds {
    pub(super) async fn create() -> Self {
        let [add_token, claim, ..] = statements();
        let database = TestDatabase::create();
        let mut first = connect(&database).await;
        let tables = "CREATE TABLE feeds (id bigint PRIMARY KEY);
            CREATE TABLE items (feed bigint REFERENCES feeds, title text);
            INSERT INTO feeds VALUES (1), (2);";
        run(&mut first, &format!("{tables} {add_token}")).await;
        // These claims store the rows in descending order, and the statistics make PostgreSQL scan
        // so small a table in that order.
        for id in [2, 1] {
            assert_eq!(run(&mut first, &bind(claim, id, OLD_TOKEN)).await, 1);
        }
        run(&mut first, "ANALYZE feeds").await;
        Self { database, first }
    }

    /// Creates a role that may use `feeds`, and returns its name.
    pub(super) async fn create_role(&mut self) -> String {
        let role = format!("{}_worker", self.database.name());
        let create = format!("CREATE ROLE {role} LOGIN; GRANT SELECT, UPDATE ON feeds TO {role}");
        run(&mut self.first, &create).await;
        role
    }

    /// Runs a statement that changes or locks one row, and does not commit it yet.
    pub(super) async fn begin(&mut self, sql: &str) {
        run(&mut self.first, "BEGIN").await;
        assert_eq!(run(&mut self.first, sql).await, 1, "{sql}");
    }

    /// Starts a statement on a new connection. Returns when it has ended or waits for a lock.
    pub(super) async fn start(&mut self, sql: String) -> JoinHandle<Outcome> {
        let mut second = connect(&self.database).await;
        let pid = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut second);
        let pid: i32 = pid.await.unwrap();
        let statement = tokio::spawn(async move { execute(&mut second, sql).await });
        let start = Instant::now();
        while !statement.is_finished() && !self.is_blocked(pid).await {
            assert!(start.elapsed() < Duration::from_mins(3), "the statement must end or wait");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        statement
    }

    async fn is_blocked(&mut self, pid: i32) -> bool {
        let query = sqlx::query_scalar("SELECT pg_blocking_pids($1) <> '{}'").bind(pid);
        query.fetch_one(&mut self.first).await.unwrap()
    }

    pub(super) async fn commit(&mut self) {
        run(&mut self.first, "COMMIT").await;
    }
}

pub(super) async fn execute(connection: &mut PgConnection, sql: String) -> Outcome {
    Ok(sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection).await?.rows_affected())
}

/// Connects with a short `deadlock_timeout`, so that tests do not wait a second for each deadlock.
async fn connect(database: &TestDatabase) -> PgConnection {
    let mut connection = PgConnection::connect(&database.url()).await.unwrap();
    run(&mut connection, "SET deadlock_timeout = '10ms'").await;
    connection
}

/// Asserts that a statement has failed with this SQLSTATE.
#[track_caller]
pub(super) fn assert_fails(outcome: Outcome, code: &str) {
    let error = outcome.expect_err("the statement must fail");
    assert_eq!(error.as_database_error().unwrap().code().unwrap(), code, "{error}");
}
