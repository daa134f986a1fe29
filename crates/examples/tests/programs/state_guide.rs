//! The SQL statement in the guide on state, on a real PostgreSQL.

use std::process::Stdio;

use n_and_i_test_support::PostgresServer;

const GUIDE: &str = include_str!("../../../../docs/guides/state.md");
const TABLE: &str =
    "CREATE TEMPORARY TABLE accounts (id bigint PRIMARY KEY, balance bigint, version bigint)";

#[test]
fn the_statement_writes_only_from_the_stored_version() {
    let (_, statement) = GUIDE.split_once("```sql\n").unwrap();
    let (statement, _) = statement.split_once("```").unwrap();
    let prepare = format!("PREPARE save (bigint, bigint, bigint) AS {statement}");
    let steps = [
        (TABLE, "CREATE TABLE"),
        (&prepare, "PREPARE"),
        ("EXECUTE save (7, 100, 0)", "INSERT 0 1"),
        // A second insert, an update, a stale version, and one that is ahead.
        ("EXECUTE save (7, 1, 0)", "INSERT 0 0"),
        ("EXECUTE save (7, 95, 1)", "INSERT 0 1"),
        ("EXECUTE save (7, 2, 1)", "INSERT 0 0"),
        ("EXECUTE save (7, 3, 3)", "INSERT 0 0"),
        ("SELECT id, balance, version FROM accounts", "7|95|2"),
    ];
    let postgres = PostgresServer::shared();
    let mut psql = postgres.client("psql", "postgres");
    psql.arg("-At").args(steps.iter().flat_map(|(command, _)| ["-c", command]));
    let output = psql.stdout(Stdio::piped()).output().unwrap();
    let answers: Vec<&str> = str::from_utf8(&output.stdout).unwrap().lines().collect();
    assert_eq!(answers, steps.map(|(_, answer)| answer), "{output:?}");
}
