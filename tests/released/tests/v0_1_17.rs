//! The programs that were new in `0995fd44` work with the current code.

use std::process::Command;

use n_and_i_test_support::{Process, RedisServer, TestDatabase, eventually};

use crate::v0_1_2::shut_down;

/// The table of that release's guide, with one mail.
pub(crate) const TABLE: &str = "CREATE TABLE mail (
        id bigserial PRIMARY KEY,
        recipient text NOT NULL,
        tried timestamptz,
        sent boolean NOT NULL DEFAULT false
    );
    CREATE INDEX ON mail (tried NULLS FIRST, id) WHERE NOT sent;
    INSERT INTO mail (recipient) VALUES ('user1@example.com')";

fn program(name: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_programs-0995fd44"));
    command.arg(name);
    command
}

/// Runs a program alone in its group until it prints `line`, and then stops it gracefully.
pub(crate) fn run_until(command: &mut Command, line: &str) {
    let server = RedisServer::start();
    let directory = tempfile::tempdir().unwrap();
    let mut worker = Process::start(command.env("REDIS_URL", server.url()).current_dir(&directory));
    eventually(line, || worker.says(line).then_some(()));
    shut_down(&mut worker);
}

#[test]
#[ignore = "long run in real time"]
fn the_mail_sender_sends_the_mail_of_its_table() {
    let database = TestDatabase::create();
    assert!(database.client("psql").args(["-qc", TABLE]).status().unwrap().success());
    let mut sender = program("pairs-mail-sender");
    run_until(sender.env("POSTGRES_URL", database.url()), "sent mail 1 to user1@example.com");
}

#[test]
#[ignore = "long run in real time"]
fn the_poller_fetches_a_feed() {
    let feed = "https://example.com/a.xml";
    run_until(program("pairs-poller").arg(feed), &format!("fetched {feed}"));
}
