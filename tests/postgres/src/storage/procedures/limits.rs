//! Values that `jsonb` or a query cannot handle. `faults.rs` tests the read-only server.

use std::collections::BTreeMap;

use n_and_i::SaveError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{KEY, accounts, assert_load_fails, load, quoted, save, until_ok, update};
use crate::{Database, ask, execute, try_to_ask};

/// serde can read this only if the tag precedes the content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
pub(super) enum Tagged {
    #[default]
    Empty,
    ByNumber(BTreeMap<u32, u32>),
}

#[tokio::test]
async fn a_tagged_enum_around_integer_keys_loads_from_json_but_not_from_jsonb() {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = accounts::<Tagged>(&pool).await;
    let tagged = Tagged::ByNumber([(1, 2)].into());
    update(&storage, KEY, |value| value.clone_from(&tagged)).await;
    assert_eq!(load(&storage, KEY).await, tagged);

    execute(&pool, "TRUNCATE accounts; ALTER TABLE accounts ALTER value TYPE jsonb").await;
    // `update` could not load the row to repeat a save whose reply was late.
    until_ok(async || match save(&storage, KEY, tagged.clone(), None).await {
        Ok(_) | Err(SaveError::Conflict) => Ok(()),
        Err(error) => Err(error),
    })
    .await;
    assert_load_fails(&storage, "unreadable").await;
}

#[tokio::test]
async fn a_nul_in_one_json_field_fails_a_query_for_another_field() {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = accounts::<Value>(&pool).await;
    let query = quoted("inside the values, such as `", "`");
    let count = format!("SELECT count(balance)::text FROM ({query}) AS balances (balance)");
    for key in [KEY, KEY + 1] {
        update(&storage, key, |value| *value = json!({ "balance": 5, "name": "ab" })).await;
    }
    assert_eq!(ask(&pool, &count).await, "2");

    update(&storage, KEY, |value| value["name"] = json!("a\0b")).await;
    assert_eq!(load(&storage, KEY).await["name"], "a\0b");
    let error = try_to_ask(&pool, &count).await.unwrap_err();
    assert!(error.to_string().contains("unsupported Unicode escape"), "{error}");
}
