//! An old release saves a value that a newer one has written, as after a rollback.

use n_and_i::Storage;
use n_and_i_postgres::PostgresStorage;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::limits::Tagged;
use super::{KEY, Version, accounts, assert_load_fails, load, update};
use crate::Database;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Old {
    balance: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct OldWithMap {
    balance: u64,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct New<T> {
    balance: u64,
    #[serde(default)]
    added: T,
}

/// A struct with the map, around a type that changes.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Outer<T> {
    inner: T,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// Lets the new release make a change, and a release with the type `Before` save the value again.
/// Returns the new release's storage.
async fn roll_back<Before, After>(
    database: &Database,
    change: impl Fn(&mut After),
) -> PostgresStorage<i64, After>
where
    PostgresStorage<i64, Before>: Storage<Key = i64, Version = Version>,
    PostgresStorage<i64, After>: Storage<Key = i64, Version = Version, Value = After>,
{
    let pool = database.pool(1);
    let new = accounts::<After>(&pool).await;
    update(&new, KEY, change).await;
    update(&accounts::<Before>(&pool).await, KEY, |_| {}).await;
    new
}

#[tokio::test]
async fn an_old_release_drops_a_new_field_unless_it_has_a_catch_all_map() {
    let database = Database::new();
    let new = roll_back::<Old, New<u64>>(&database, |account| account.added = 5).await;
    assert_eq!(load(&new, KEY).await.added, 0);

    let new = roll_back::<OldWithMap, New<u64>>(&database, |account| account.added = 5).await;
    assert_eq!(load(&new, KEY).await.added, 5);
}

#[tokio::test]
async fn a_field_declared_one_release_before_its_use_survives_a_rollback_of_either_release() {
    // The map could keep neither part of this field.
    type Declared = New<(u128, Tagged)>;
    let added = (u128::MAX, Tagged::ByNumber([(1, 2)].into()));
    let database = Database::new();
    roll_back::<Old, Declared>(&database, |account| account.balance = 100).await;
    roll_back::<OldWithMap, Declared>(&database, |_| {}).await;

    let set = |account: &mut Declared| account.added.clone_from(&added);
    let new = roll_back::<Declared, Declared>(&database, set).await;
    let account = load(&new, KEY).await;
    assert_eq!((account.balance, account.added), (100, added));
}

#[tokio::test]
async fn a_nested_struct_needs_its_own_catch_all_map() {
    let database = Database::new();
    let set = |outer: &mut Outer<New<u64>>| outer.inner.added = 5;
    let new = roll_back::<Outer<Old>, Outer<New<u64>>>(&database, set).await;
    assert_eq!(load(&new, KEY).await.inner.added, 0);

    let new = roll_back::<Outer<OldWithMap>, Outer<New<u64>>>(&database, set).await;
    assert_eq!(load(&new, KEY).await.inner.added, 5);
}

#[tokio::test]
async fn an_old_release_cannot_load_a_new_enum_variant() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    enum OldStatus {
        #[default]
        Open,
    }
    #[derive(Clone, Default, Serialize, Deserialize)]
    enum NewStatus {
        #[default]
        Open,
        Frozen,
    }
    let database = Database::new();
    let new = roll_back::<Outer<OldStatus>, Outer<NewStatus>>(&database, |_| {}).await;
    update(&new, KEY, |outer| outer.inner = NewStatus::Frozen).await;
    let old = accounts::<Outer<OldStatus>>(&database.pool(1)).await;
    assert_load_fails(&old, "unreadable").await;
}

#[tokio::test]
async fn a_catch_all_map_rounds_an_integer_beyond_64_bits() {
    let database = Database::new();
    let largest = u128::from(u64::MAX);
    let new = roll_back::<OldWithMap, New<u128>>(&database, |value| value.added = largest).await;
    assert_eq!(load(&new, KEY).await.added, largest);

    roll_back::<OldWithMap, New<u128>>(&database, |value| value.added = largest + 2).await;
    assert_load_fails(&new, "unreadable").await;
    let old = accounts::<OldWithMap>(&database.pool(1)).await;
    assert!(load(&old, KEY).await.unknown["added"].is_f64());
}

#[tokio::test]
async fn a_catch_all_map_reorders_the_members_of_an_unknown_field() {
    let database = Database::new();
    let set = |account: &mut New<Tagged>| account.added = Tagged::ByNumber([(1, 2)].into());
    let new = roll_back::<OldWithMap, New<Tagged>>(&database, set).await;
    assert_load_fails(&new, "unreadable").await;
}
