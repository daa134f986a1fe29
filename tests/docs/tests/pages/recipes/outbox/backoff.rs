//! The outbox stores its backoff, so that a new lease does not retry all dead receivers at once.

use std::assert_matches;
use std::cell::RefCell;
use std::time::Duration;

use n_and_i::BoxError;
use sqlx::AssertSqlSafe;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{BACK_OFF, CUSTOMERS, Outbox, WAITING_CUSTOMERS, execute, long_lease};

/// The customers below this number have dead receivers. They come first in the query's order, and
/// outnumber the job slots.
const DEAD: i64 = 16;

#[tokio::test(start_paused = true)]
async fn new_workers_skip_the_customers_that_failed_under_an_earlier_lease_until_they_are_due() {
    let (_peers, old_lease) = long_lease().await;
    let outbox = Outbox::with_rows_per_customer(2).await;
    // No stall of the machine outlasts this backoff.
    execute(&outbox.db, "UPDATE outbox SET backoff = 3600").await;
    for customer in 0..DEAD {
        let result = outbox.run_job(&old_lease, customer, &async |_| Err("gone".into())).await;
        assert_matches!(result, Err(error) if error.to_string() == "gone");
    }

    let tried = RefCell::new(Vec::new());
    let deliver = async |id| {
        tried.borrow_mut().push(id % CUSTOMERS);
        Ok::<_, BoxError>(())
    };
    outbox.run(deliver, || outbox.distinct_rows() >= 8).await;
    assert_matches!(tried.take().into_iter().min(), Some(DEAD), "no dead receiver may be tried");

    execute(&outbox.db, "UPDATE outbox SET retry_at = now() WHERE retry_at > now()").await;
    let due = outbox.waiting_customers().await;
    assert!(due.iter().copied().take_while(|&customer| customer < DEAD).eq(0..DEAD), "{due:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_job_does_not_wait_for_a_row_that_was_locked_while_it_was_sent() {
    let (_peers, lease) = long_lease().await;
    let outbox = Outbox::with_rows_per_customer(1).await;
    let other = Mutex::new(outbox.db.begin().await.unwrap());
    let deliver = async |id| {
        let lock = sqlx::query("SELECT FROM outbox WHERE id = $1 FOR UPDATE").bind(id);
        lock.execute(&mut **other.lock().await).await?;
        Err("gone".into())
    };
    // The lock is never released, so this timeout only ends a test that would hang.
    let result = timeout(Duration::from_mins(1), outbox.run_job(&lease, 0, &deliver)).await;
    assert_matches!(result, Ok(Err(error)) if error.to_string() == "gone");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_cannot_store_its_backoff_still_returns_the_receivers_error() {
    let (_peers, lease) = long_lease().await;
    let outbox = Outbox::with_rows_per_customer(1).await;
    execute(&outbox.db, "ALTER TABLE outbox ADD CHECK (backoff = 1)").await;
    let result = outbox.run_job(&lease, 0, &async |_| Err("gone".into())).await;
    assert_matches!(result, Err(error) if error.to_string() == "gone");
}

#[tokio::test]
async fn the_stored_backoff_doubles_up_to_a_minute_without_jitter() {
    let outbox = Outbox::with_rows_per_customer(1).await;
    // `now()` does not advance within a transaction.
    let mut transaction = outbox.db.begin().await.unwrap();
    let mut delays: Vec<f64> = Vec::new();
    for _ in 0..8 {
        sqlx::query(BACK_OFF).bind(7_i64).execute(&mut *transaction).await.unwrap();
        let delay = "SELECT extract(epoch FROM retry_at - now())::float8 FROM outbox WHERE id = 7";
        delays.push(sqlx::query_scalar(delay).fetch_one(&mut *transaction).await.unwrap());
    }
    assert_eq!(delays, [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 60.0, 60.0]);
}

#[tokio::test]
async fn a_customer_whose_backoff_has_ended_keeps_the_place_of_its_oldest_row() {
    let outbox = Outbox::with_rows_per_customer(2).await;
    execute(&outbox.db, "UPDATE outbox SET retry_at = now() WHERE id IN (0, 7)").await;
    assert_eq!(outbox.waiting_customers().await, (0..CUSTOMERS).collect::<Vec<_>>());
}

#[tokio::test]
async fn the_load_of_a_backlog_reads_only_the_index() {
    let outbox = Outbox::with_rows_per_customer(0).await;
    // Every second row of each customer is unsent. Autovacuum is off, because its snapshot could
    // keep `VACUUM` from marking the pages as visible, which an index-only scan needs.
    execute(&outbox.db, "ALTER TABLE outbox SET (autovacuum_enabled = false)").await;
    let fill = format!(
        "INSERT INTO outbox SELECT id, id / 2 % {CUSTOMERS}, repeat('x', 500), id % 2 = 0
            FROM generate_series(1, 10000) AS id"
    );
    execute(&outbox.db, &fill).await;
    execute(&outbox.db, "VACUUM ANALYZE outbox").await;

    let query = WAITING_CUSTOMERS.replace("$1", "2").replace("$2", "0");
    let explain = sqlx::query_scalar(AssertSqlSafe(format!("EXPLAIN {query}")));
    let plan: Vec<String> = explain.fetch_all(&outbox.db).await.unwrap();
    assert!(plan.concat().contains("Index Only Scan"), "{plan:#?}");
}

/// Many clients, such as psycopg, fail on `SELECT *` if a time is infinite or before the year 1.
#[tokio::test]
async fn the_recipes_default_is_a_time_that_any_client_can_read() {
    let outbox = Outbox::with_rows_per_customer(1).await;
    let check = "SELECT bool_and(retry_at BETWEEN 'epoch' AND now()) FROM outbox";
    assert!(sqlx::query_scalar::<_, bool>(check).fetch_one(&outbox.db).await.unwrap());
}
