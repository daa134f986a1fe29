//! The page's `lock_timeout` ends a claim's wait for a row that stays locked.

use std::time::Duration;

use sqlx::{Connection, PgConnection};
use tokio::time::timeout;

use super::feeds::{Feeds, NEW_TOKEN, assert_fails, bind, execute, replaced};
use super::{PAGE, statements};
use crate::sql::{between, run};

const LOCK_NOT_AVAILABLE: &str = "55P03";

#[tokio::test]
async fn with_the_documented_lock_timeout_a_claim_of_a_locked_row_frees_its_connection() {
    let [_, claim, ..] = statements();
    let mut feeds = Feeds::create().await;
    let role = feeds.create_role().await;
    let set_timeout = between(PAGE, "On PostgreSQL, run `", "`");
    run(&mut feeds.first, &replaced(set_timeout, "worker", &role)).await;
    let mut worker = PgConnection::connect(&feeds.database.url_of(&role)).await.unwrap();

    feeds.begin("UPDATE feeds SET token = token WHERE id = 1").await;
    let locked = timeout(Duration::from_mins(3), execute(&mut worker, bind(claim, 1, NEW_TOKEN)));
    assert_fails(locked.await.expect("the claim must stop waiting"), LOCK_NOT_AVAILABLE);
    assert_eq!(run(&mut worker, &bind(claim, 2, NEW_TOKEN)).await, 1);
}
