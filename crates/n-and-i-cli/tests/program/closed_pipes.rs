//! A reader that leaves early, as `head` does, must not change the exit code.

use std::io;

use n_and_i_test_support::{Port, RedisServer};

use crate::child::program;
use crate::simulate::seeds_for_a_violation;

/// Returns the exit code of a command whose output nobody reads.
fn code_without_reader(arguments: &[&str]) -> Option<i32> {
    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let mut command = program(arguments);
    command.stdout(writer.try_clone().unwrap()).stderr(writer);
    command.status().unwrap().code()
}

#[test]
fn inspect_exits_with_1_on_a_finding_when_stdout_is_closed() {
    let closed = Port::claim();
    let url = format!("--redis=redis://127.0.0.1:{}", closed.number());
    for more in [&[][..], &["--json"], &["--json", "--owner-of=1"]] {
        let arguments = [&["inspect", "--name=x", &url], more].concat();
        assert_eq!(code_without_reader(&arguments), Some(1), "{more:?}");
    }
}

#[test]
fn with_stdout_closed_a_missing_group_exits_with_3_and_a_watch_with_0() {
    let server = RedisServer::start();
    let url = format!("--redis={}", server.url());
    for (command, code) in [
        (&["inspect", "--name=x"][..], 3),
        (&["inspect", "--list"], 3),
        (&["drain", "--name=x", "a"], 3),
        (&["resume", "--name=x", "a"], 3),
        (&["inspect", "--name=x", "--watch"], 0),
    ] {
        assert_eq!(code_without_reader(&[command, &[&url]].concat()), Some(code), "{command:?}");
    }
}

#[test]
fn simulate_keeps_its_exit_code_when_stdout_is_closed() {
    // Exclusivity is not guaranteed with two interval lengths and total data loss.
    let unsafe_run = [
        "simulate",
        "--json",
        "--workers=4",
        "--faults=flush=0.5,other-interval=2",
        "--intervals=2000",
        "--seed",
        seeds_for_a_violation(),
    ];
    assert_eq!(code_without_reader(&unsafe_run), Some(1));
    assert_eq!(code_without_reader(&["simulate", "--load=missing.csv"]), Some(2));
}
