//! With pairs, the hash in Rust and the column in PostgreSQL give each task the same owner.

use n_and_i_test_support::TestDatabase;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use uuid::Uuid;

use crate::sql::{between, run};

include!("hash/snippet.rs");

pub(super) const PAGE: &str = include_str!("../../../../../docs/guides/ids-and-fencing.md");
const WORKERS: i64 = 4;

#[tokio::test]
async fn rust_and_postgres_spread_names_uuids_and_numbers_alike() {
    let empty = TestDatabase::create();
    let mut database = PgConnection::connect(&empty.url()).await.unwrap();
    let names = (0..400).map(|number| format!("grüße-{number}"));
    check(&mut database, "text", names.collect()).await;
    let uuids = (0..400).map(|number| Uuid::from_u128(number << 64).to_string());
    check(&mut database, "uuid", uuids.collect()).await;
    // Without a hash, one worker would get all of these.
    let snowflakes = (-200..200_i64).map(|number| (number << 22).to_string());
    check(&mut database, "bigint", snowflakes.collect()).await;
}

/// Adds the page's column to a table with these ids, and selects each worker's share.
async fn check(database: &mut PgConnection, id_type: &str, mut ids: Vec<String>) {
    ids.sort();
    let create = format!("CREATE TABLE feeds AS SELECT unnest($1)::{id_type} AS id");
    sqlx::query(AssertSqlSafe(create)).bind(&ids).execute(&mut *database).await.unwrap();
    run(database, between(PAGE, "```sql\n", "```")).await;
    let select = format!("SELECT id::text FROM feeds WHERE {}", between(PAGE, "Select by `", "`"));
    for i in 0..WORKERS {
        let query = sqlx::query_scalar(AssertSqlSafe(select.clone())).bind(WORKERS).bind(i);
        let mut selected: Vec<String> = query.fetch_all(&mut *database).await.unwrap();
        selected.sort();
        let owned = ids.iter().filter(|id| i64::from(hash(id)) % WORKERS == i);
        assert_eq!(selected, owned.cloned().collect::<Vec<_>>(), "{id_type}, worker {i}");
        assert!(selected.len() > ids.len() / 6, "{id_type}, worker {i}: {}", selected.len());
    }
    run(database, "DROP TABLE feeds").await;
}
