//! Stored values stay out of the service's log and of errors.

use std::collections::BTreeMap;

use n_and_i::Storage;
use n_and_i_core_support::damage::reveals;
use n_and_i_postgres::PostgresStorage;
use n_and_i_test_support::Log;
use serde::{Deserialize, Serialize};

use super::save;
use crate::{Database, execute};

#[tokio::test]
async fn no_statement_with_a_value_is_logged_even_if_it_is_slow() {
    let database = Database::new();
    let pool = database.pool(1);
    let log = Log::of_all_targets();
    let _logging = tracing::subscriber::set_default(log.clone());
    let storage = PostgresStorage::<i64, String>::connect(&pool, "t").await.unwrap();
    // sqlx warns of a statement that takes a second.
    let delay = "CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_sleep(1); RETURN new; END';
        CREATE TRIGGER delay BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION delay()";
    execute(&pool, delay).await;
    let from = save(&storage, 7, "hunter2".to_owned(), None).await.unwrap();
    // A statement that times out must not be logged either.
    _ = save(&storage, 7, "hunter2".to_owned(), from).await;

    let logged = format!("{:?}", log.events());
    assert!(logged.contains("CREATE TRIGGER"), "the pool's own statements are still logged");
    assert!(!reveals(&logged, "hunter2"), "{logged}");
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Card {
    pin: u8,
}

#[tokio::test]
async fn an_unreadable_row_is_named_by_its_key_and_position() {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = PostgresStorage::<i64, Card>::connect(&pool, "t").await.unwrap();
    for (json, cause) in [
        (r#"{"pin":"hunter2"}"#, "the JSON does not fit the type at line 1 column 16"),
        (r#"{"pin":4711}"#, "the JSON does not fit the type at line 1 column 11"),
        (r#"{"hunter2":1}"#, "the JSON does not fit the type at line 1 column 10"),
        ("{}", "missing field `pin` at line 1 column 2"),
    ] {
        execute(&pool, &format!("DELETE FROM t; INSERT INTO t VALUES (7, 1, '{json}')")).await;
        let error = storage.load(&7).await.unwrap_err().to_string();
        assert_eq!(error, format!(r#"key "7" of public.t: its value is unreadable: {cause}"#));
    }
}

#[tokio::test]
async fn a_failed_cast_on_the_server_does_not_quote_the_value() {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = PostgresStorage::<i64, BTreeMap<u8, String>>::connect(&pool, "t").await.unwrap();
    for (field, target) in [(1, "bigint"), (2, "boolean")] {
        let cast = format!("GENERATED ALWAYS AS ((value->>'{field}')::{target}) STORED");
        execute(&pool, &format!("ALTER TABLE t ADD field_{field} {target} {cast}")).await;
        let value = [(field, r#"a "hunter2" b"#.to_owned())].into();
        let error = save(&storage, 7, value, None).await.unwrap_err();
        assert_eq!(error.to_string(), format!(r#"invalid input syntax for type {target}: "...""#));
    }
}
