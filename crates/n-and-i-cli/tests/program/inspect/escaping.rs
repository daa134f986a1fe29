//! Text from the store cannot control the terminal or forge a line.

use n_and_i_test_support::RedisServer;

use super::scripted::{Store, Worker};
use super::{look, report};
use crate::child::Program;

const RAW: &str = "\u{1b}[2J\né\u{9b}\u{202e}";
const ESCAPED: &str = r"\u{1b}[2J\né\u{9b}\u{202e}";

#[test]
fn control_characters_are_escaped_in_suggested_groups() {
    let store = Store::Redis(RedisServer::start());
    let url = store.url();
    Worker::sole_owner(&store, RAW, "x");
    assert_eq!(report(&url, &[])["similar"][0]["prefix"], RAW);
    assert!(look(&url, &["--json"]).1.contains(r"\u001b[2J\né\u009b\u202e"));
    for options in [&[][..], &["--prefix", RAW]] {
        assert!(look(&url, options).1.contains(ESCAPED));
    }
    Program::start(&["inspect", "--name=x", "--redis", &url, "--owner-of=1"])
        .wait_for_error(ESCAPED);
}

#[test]
fn control_characters_are_escaped_in_worker_names_and_logged_server_errors() {
    let store = Store::postgres();
    let Store::Postgres(database, _) = &store else { unreachable!() };
    let url = store.url();
    Worker::sole_owner(&store, "", "x");
    database.execute(&format!("UPDATE n_and_i.workers_1 SET worker_name = '{RAW}'"));
    for options in [&[][..], &["--owner-of=1"]] {
        assert!(look(&url, options).1.contains(ESCAPED));
    }

    database.execute(&format!(
        r#"ALTER TABLE n_and_i.groups_1 ADD CONSTRAINT "{RAW}" CHECK (name <> '{{y}}')"#
    ));
    let command = format!("exec --name=y --interval=2s --partitions=2 --postgres={url} -- true");
    Program::start(&command.split(' ').collect::<Vec<_>>()).wait_for_error(ESCAPED);
}
