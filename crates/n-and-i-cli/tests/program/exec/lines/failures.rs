//! The messages `failed` and `recovered`, as `inspect` shows them.

use std::io::{self, PipeWriter, Write};

use n_and_i_test_support::{RedisServer, eventually};
use serde_json::json;

use super::count;
use crate::child::{Program, json, program};
use crate::exec::shell;
use crate::exec::timing::{LONG_INTERVAL, MEDIUM_INTERVAL, vacant_server};

/// Sends its standard input to the socket, until the line `exit`. Prints what it receives, and
/// acknowledges every loss at once.
const RELAY: &str = r#"exec python3 -S -c '
import os, socket, sys, threading
connection = socket.socket(socket.AF_UNIX)
connection.connect(os.environ["N_AND_I_SOCKET"])
def send():
    for line in sys.stdin.buffer:
        if line == b"exit\n":
            os._exit(0)
        connection.sendall(line)
threading.Thread(target=send, daemon=True).start()
for line in connection.makefile():
    if "lost" in line:
        connection.sendall(line.replace("lost", "released").encode())
    print(line, end="", flush=True)'"#;

/// A worker whose program writes the messages that the test dictates.
struct Relay {
    exec: Program,
    input: PipeWriter,
}

impl Relay {
    fn start(server: &RedisServer) -> Self {
        let (reader, input) = io::pipe().unwrap();
        let mut command = shell(server, MEDIUM_INTERVAL, &["--socket", "--partitions=2"], RELAY);
        Self { exec: Program::run(command.stdin(reader)), input }
    }

    fn wait_for_gains(&self, gains: usize) {
        let has_gained = || count(&self.exec.stdout(), "gained") >= gains;
        eventually("the program gains partitions", || has_gained().then_some(()));
    }

    fn send(&mut self, line: &str) {
        writeln!(self.input, "{line}").unwrap();
    }

    /// Reports three failures, which is when they show. `error` is the inside of a JSON string.
    fn fail(&mut self, partition: i32, error: &str) {
        for _ in 0..3 {
            self.send(&format!(r#"{{"type":"failed","partition":{partition},"error":"{error}"}}"#));
        }
    }
}

/// Waits until `inspect` shows exactly these partitions as down, with these errors.
fn wait_for_failing(server: &RedisServer, expected: &[(i32, &str)]) {
    let expected: Vec<_> =
        expected.iter().map(|(partition, error)| json!([partition, error, true])).collect();
    eventually(&format!("inspect shows {expected:?}"), || {
        let mut inspect = program(&["inspect", "--name=x", "--json", "--redis", &server.url()]);
        let report = json(&String::from_utf8(inspect.output().unwrap().stdout).unwrap());
        let failing = report["failing"].as_array()?.iter();
        let shown = failing.map(|work| json!([work["partition"], work["error"], work["is_down"]]));
        shown.eq(expected.iter().cloned()).then_some(())
    });
}

#[test]
fn a_partition_is_listed_as_failing_until_it_recovers_or_the_program_ends() {
    let server = vacant_server();
    let mut relay = Relay::start(&server);
    relay.wait_for_gains(2);
    relay.fail(7, "no such partition");
    relay.fail(0, "refused");
    relay.fail(1, &format!(r"a\n\u001b{}", "x".repeat(60_000)));
    let shortened = format!("a  {}", "x".repeat(157));
    wait_for_failing(&server, &[(0, "refused"), (1, &shortened)]);
    relay.exec.wait_for_error("failure report ignored partition=7");

    relay.send(r#"{"type":"recovered","partition":1}"#);
    wait_for_failing(&server, &[(0, "refused")]);

    relay.send("exit");
    relay.wait_for_gains(4);
    wait_for_failing(&server, &[]);
    assert_eq!(count(&relay.exec.stderr(), "ignored"), 1, "{:?}", relay.exec.stderr());
}

#[test]
#[ignore = "long run in real time"]
fn a_regained_partition_starts_without_its_earlier_failures() {
    let server = vacant_server();
    let mut first = Relay::start(&server);
    first.wait_for_gains(2);
    first.fail(0, "old");
    first.fail(1, "old");
    wait_for_failing(&server, &[(0, "old"), (1, "old")]);

    let second = Relay::start(&server);
    let moved = json(&second.exec.wait_for("gained"))["partition"].as_i64().unwrap();
    let moved = i32::try_from(moved).unwrap();
    first.fail(moved, "late");
    first.exec.wait_for_error("failure report ignored");

    second.exec.signal(rustix::process::Signal::TERM);
    first.wait_for_gains(3);
    // Once the new text shows, the worker has published its failures since the gain.
    let kept = 1 - moved;
    first.fail(kept, "new");
    wait_for_failing(&server, &[(kept, "new")]);
}

#[test]
fn the_failures_feature_is_announced_only_in_socket_mode_and_never_inherited() {
    let script = r#"echo "features: ${N_AND_I_FEATURES-none}""#;
    for (mode, features) in [
        (&["--socket"][..], "features: failures"),
        (&["--json-lines"], "features: none"),
        (&["--each"], "features: none"),
        (&[], "features: none"),
    ] {
        let server = vacant_server();
        let options = [mode, &["--partitions=1", "--restart=never"]].concat();
        let mut command = shell(&server, LONG_INTERVAL, &options, script);
        let exec = Program::run(command.env("N_AND_I_FEATURES", "failures,other"));
        assert_eq!(exec.wait_for("features: "), features, "{mode:?}");
    }
}
