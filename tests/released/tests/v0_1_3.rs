//! What `bb351fdb` offered, stored and sent works with the current code. Its own builds are tested in
//! `balancing.rs` and in `v0_1_1/rolling_update.rs`.

mod format_6;
mod pairs_threads;
mod stock;
mod virtual_time;

use std::process::{Command, Stdio};

use n_and_i_test_support::TestDatabase;

/// Returns the command for one of that release's programs, built with the current crates.
fn program(name: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_programs-bb351fdb"));
    command.arg(name);
    command
}

/// Runs a command that must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.stdout(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs SQL, and returns a line for each row.
fn query(database: &TestDatabase, sql: &str) -> String {
    let mut psql = database.client("psql");
    run(psql.env("PGCLIENTENCODING", "UTF8").args([
        "--tuples-only",
        "--no-align",
        "--command",
        sql,
    ]))
}
