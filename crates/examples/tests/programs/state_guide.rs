//! The SQL statements in the documentation of `Storage`, on a real PostgreSQL.

use std::process::Stdio;

use n_and_i_test_support::TestDatabase;

const SOURCE: &str = include_str!("../../../n-and-i/src/state/keyed/storage.rs");
const TABLE: &str =
    "CREATE TEMPORARY TABLE accounts (id bigint PRIMARY KEY, balance bigint, version bigint)";

#[test]
fn the_sql_statements_write_only_if_the_stored_version_matches() {
    let prepare = |name: &str| {
        let mut documentation = SOURCE.lines().filter_map(|line| line.strip_prefix("/// "));
        let statement = documentation.find(|line| line.starts_with(name)).unwrap();
        format!("PREPARE {name}_account (bigint, bigint, bigint) AS {statement}")
    };
    let [insert, update] = ["INSERT", "UPDATE"].map(prepare);
    let steps = [
        (TABLE, "CREATE TABLE"),
        (&insert, "PREPARE"),
        (&update, "PREPARE"),
        ("EXECUTE insert_account (7, 100, 0)", "INSERT 0 1"),
        // A second insert, an update, a stale version, and one that is ahead.
        ("EXECUTE insert_account (7, 1, 0)", "INSERT 0 0"),
        ("EXECUTE update_account (7, 95, 1)", "UPDATE 1"),
        ("EXECUTE update_account (7, 2, 1)", "UPDATE 0"),
        ("EXECUTE update_account (7, 3, 3)", "UPDATE 0"),
        ("SELECT id, balance, version FROM accounts", "7|95|2"),
        // A deleted row does not come back.
        ("DELETE FROM accounts", "DELETE 1"),
        ("EXECUTE update_account (7, 90, 2)", "UPDATE 0"),
    ];
    let database = TestDatabase::create();
    let mut psql = database.client("psql");
    psql.arg("-At").args(steps.iter().flat_map(|(command, _)| ["-c", command]));
    let output = psql.stdout(Stdio::piped()).output().unwrap();
    let answers: Vec<&str> = str::from_utf8(&output.stdout).unwrap().lines().collect();
    assert_eq!(answers, steps.map(|(_, answer)| answer), "{output:?}");
}
