//! The page's `INSERT` races with the next owner's claim, on a real PostgreSQL.

use std::time::{Duration, Instant};

use n_and_i_test_support::TestDatabase;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tokio::task::JoinHandle;

use super::{statements, statements_under};
use crate::sql::run;

const OLD_TOKEN: i64 = 1;
const NEW_TOKEN: i64 = 2;

/// The number of rows that a statement has changed.
type Outcome = sqlx::Result<u64>;

/// Returns the page's insert, and its claim of several tasks.
fn insert_and_batch_claim() -> [&'static str; 2] {
    statements_under("### Writes to another table")
}

/// Replaces the parameters of one of the page's statements.
fn bind(sql: &str, id: i64, token: i64) -> String {
    sql.replace(":ids", "ARRAY[2, 1]")
        .replace(":id", &id.to_string())
        .replace(":token", &token.to_string())
        .replace(":title", "'news'")
}

fn without(sql: &str, clause: &str) -> String {
    assert!(sql.contains(clause), "{sql} must have {clause}");
    sql.replace(clause, "")
}

/// Two feeds that the old owner has claimed, and a table of items with a foreign key to them.
struct Feeds {
    database: TestDatabase,
    /// The connection whose transaction stays open while another statement starts.
    first: PgConnection,
}

impl Feeds {
    async fn create() -> Self {
        let [add_token, claim, ..] = statements();
        let database = TestDatabase::create();
        let mut first = PgConnection::connect(&database.url()).await.unwrap();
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

    /// Runs a statement that changes one row, and does not commit it yet.
    async fn begin(&mut self, sql: &str) {
        run(&mut self.first, "BEGIN").await;
        assert_eq!(run(&mut self.first, sql).await, 1, "{sql}");
    }

    /// Starts a statement on a second connection. Returns when it has ended or waits for a lock.
    async fn start(&mut self, sql: String) -> JoinHandle<Outcome> {
        let mut second = PgConnection::connect(&self.database.url()).await.unwrap();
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

    async fn commit(&mut self) {
        run(&mut self.first, "COMMIT").await;
    }
}

async fn execute(connection: &mut PgConnection, sql: String) -> Outcome {
    Ok(sqlx::raw_sql(AssertSqlSafe(sql)).execute(connection).await?.rows_affected())
}

/// Returns whether the new owner's claim overtakes an insert that is about to commit.
async fn claim_overtakes(insert: &str) -> bool {
    let [_, claim, ..] = statements();
    let mut feeds = Feeds::create().await;
    feeds.begin(&bind(insert, 1, OLD_TOKEN)).await;
    let claim = feeds.start(bind(claim, 1, NEW_TOKEN)).await;
    let has_overtaken = claim.is_finished();
    feeds.commit().await;
    assert_eq!(claim.await.unwrap().unwrap(), 1);
    has_overtaken
}

#[tokio::test]
async fn a_claim_waits_for_the_documented_insert_but_not_for_a_foreign_key() {
    let [insert, _] = insert_and_batch_claim();
    assert!(!claim_overtakes(insert).await, "the claim must wait for the insert");
    assert!(claim_overtakes(&without(insert, "FOR NO KEY UPDATE")).await);
}

/// Returns how many rows the old owner inserts while the new owner's claim is about to commit.
async fn rows_inserted_during_a_claim(insert: &str) -> u64 {
    let [_, claim, ..] = statements();
    let mut feeds = Feeds::create().await;
    feeds.begin(&bind(claim, 1, NEW_TOKEN)).await;
    let late_insert = feeds.start(bind(insert, 1, OLD_TOKEN)).await;
    feeds.commit().await;
    let inserted = late_insert.await.unwrap().unwrap();
    assert_eq!(run(&mut feeds.first, &bind(insert, 1, NEW_TOKEN)).await, 1);
    inserted
}

#[tokio::test]
async fn the_documented_insert_waits_for_a_claim_and_then_inserts_nothing() {
    let [insert, _] = insert_and_batch_claim();
    assert_eq!(rows_inserted_during_a_claim(insert).await, 0);
    assert_eq!(rows_inserted_during_a_claim(&without(insert, "FOR NO KEY UPDATE")).await, 1);
}

/// Claims both feeds in the middle of a batch of writes that locks them in ascending order. Returns
/// how many feeds were claimed, or the error of either side.
async fn claim_during_a_batch_of_writes(batch_claim: &str) -> Outcome {
    let [insert, _] = insert_and_batch_claim();
    let mut feeds = Feeds::create().await;
    feeds.begin(&bind(insert, 1, OLD_TOKEN)).await;
    let claim = feeds.start(bind(batch_claim, 0, NEW_TOKEN)).await;
    execute(&mut feeds.first, bind(insert, 2, OLD_TOKEN)).await?;
    feeds.commit().await;
    let claimed = claim.await.unwrap()?;
    let late_claim = bind(batch_claim, 0, OLD_TOKEN);
    assert_eq!(run(&mut feeds.first, &late_claim).await, 0, "a late claim must match no row");
    Ok(claimed)
}

#[tokio::test]
async fn a_batch_of_claims_deadlocks_with_a_batch_of_writes_only_without_its_order() {
    let [_, batch_claim] = insert_and_batch_claim();
    assert_eq!(claim_during_a_batch_of_writes(batch_claim).await.unwrap(), 2);
    let unordered = without(batch_claim, "ORDER BY id");
    let error = claim_during_a_batch_of_writes(&unordered).await.unwrap_err();
    assert_eq!(error.as_database_error().unwrap().code().unwrap(), "40P01", "{error}");
}
