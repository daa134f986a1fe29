//! `PostgresStorage` opens the tables that a release has stored, and writes what that release can
//! read.

use std::hash::Hash;
use std::sync::Arc;

use n_and_i::{Save, Storage as _};
use n_and_i_postgres::{PostgresKey, PostgresStorage};
use sqlx::PgPool;
use uuid::Uuid;

use crate::ask;
use crate::upgrade::database_with;

/// A dump of the tables that [`append_to_all`] fills, after it had appended `first`.
const TABLES: &str = include_str!("../../../stored/format-6/storage-tables.sql");

#[derive(Clone, PartialEq, Eq, Hash)]
struct AccountId(i64);

impl PostgresKey for AccountId {
    const SQL_TYPE: &str = i64::SQL_TYPE;

    fn to_text(&self) -> String {
        self.0.to_text()
    }
}

/// Appends `text` to the list of one key of each type, each in a table of its own. Returns the lists
/// as they were loaded.
async fn append_to_all(pool: &PgPool, text: &str) -> [Vec<String>; 14] {
    [
        append(pool, "by_i8", i8::MIN, text).await,
        append(pool, "by_u8", u8::MAX, text).await,
        append(pool, "by_i16", i16::MIN, text).await,
        append(pool, "by_u16", u16::MAX, text).await,
        append(pool, "by_i32", i32::MIN, text).await,
        append(pool, "by_u32", u32::MAX, text).await,
        append(pool, "by_i64", i64::MIN, text).await,
        append(pool, "by_u64", u64::MAX, text).await,
        append(pool, "by_i128", i128::MIN, text).await,
        append(pool, "by_string", String::from("it's \\ grüße"), text).await,
        append(pool, "by_box", Box::<str>::from(""), text).await,
        append(pool, "by_arc", Arc::<str>::from("Customer 17"), text).await,
        append(pool, "by_uuid", Uuid::from_u128(0xfeed), text).await,
        append(pool, "public.By Account", AccountId(7), text).await,
    ]
}

async fn append<K>(pool: &PgPool, table: &str, key: K, text: &str) -> Vec<String>
where
    K: PostgresKey + Clone + Eq + Hash + Send + Sync + 'static,
{
    let storage = PostgresStorage::<K, Vec<String>>::connect(pool, table).await.unwrap();
    let (loaded, version) = storage.load(&key).await.unwrap();
    let mut list = loaded.clone();
    list.push(text.to_owned());
    storage.save(Save::new(&key, &list, &loaded, &version)).await.unwrap();
    loaded
}

/// Selects these columns from each table, and returns one text for each table.
async fn select_from_all(pool: &PgPool, columns: &str) -> Vec<String> {
    let names = "SELECT string_agg(quote_ident(tablename), ',' ORDER BY tablename) FROM pg_tables
        WHERE schemaname = 'public'";
    let mut tables = Vec::new();
    for table in ask(pool, names).await.split(',') {
        let rows = format!("SELECT string_agg(ROW({columns})::text, ' ') FROM {table}");
        tables.push(ask(pool, &rows).await);
    }
    assert_eq!(tables.len(), TABLES.matches("CREATE TABLE").count());
    tables
}

#[tokio::test]
async fn stored_rows_are_loaded_and_saved_with_the_next_version() {
    let (_database, pool) = database_with(TABLES).await;
    let expected = select_from_all(&pool, r#"key, version + 1, '["first","second"]'"#).await;
    assert_eq!(append_to_all(&pool, "second").await, [["first"]; 14]);
    assert_eq!(select_from_all(&pool, "key, version, value").await, expected);
}

/// After a rollback, older code must find tables and rows as it would have written them.
#[tokio::test]
async fn new_tables_have_the_stored_columns_keys_and_values() {
    let (_stored_database, stored) = database_with(TABLES).await;
    let (_database, pool) = database_with("").await;
    append_to_all(&pool, "first").await;
    let columns =
        "tableoid::regclass, key, value, pg_typeof(key), pg_typeof(version), pg_typeof(value)";
    assert_eq!(select_from_all(&pool, columns).await, select_from_all(&stored, columns).await);
}
