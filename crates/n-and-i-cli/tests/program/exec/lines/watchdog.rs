//! The watchdog of `--socket`, with a program that sends one `alive` in its first run only.

use std::thread::sleep;
use std::time::{Duration, Instant};

use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::Signal;
use tempfile::TempDir;

use super::count;
use crate::child::Program;
use crate::exec::faults::worker;
use crate::exec::timing::{LONG_INTERVAL, vacant_server};
use crate::exec::{send, shell};

const KILLED: &str = "program killed, it sent no alive message in time";
const SCRIPT: &str = r#"exec python3 -S -c '
import json, os, socket, time
connection = socket.socket(socket.AF_UNIX)
connection.connect(os.environ["N_AND_I_SOCKET"])
if not os.path.exists("has-run"):
    os.mkdir("has-run")
    message = {"type": "alive", "within_seconds": int(os.environ["PERIOD"])}
    connection.sendall(json.dumps(message).encode() + b"\n")
connection.recv(1)
print("works", flush=True)
time.sleep(600)'"#;

fn start(server: &RedisServer, directory: &TempDir, period: Duration) -> Program {
    let mut command = shell(server, LONG_INTERVAL, &["--socket", "--partitions=1", "-v"], SCRIPT);
    Program::run(command.current_dir(directory).env("PERIOD", period.as_secs().to_string()))
}

#[test]
fn the_watchdog_is_disarmed_after_a_restart() {
    let (server, directory) = (vacant_server(), TempDir::new().unwrap());
    let period = Duration::from_secs(1);
    let exec = start(&server, &directory, period);
    exec.wait_for_error(KILLED);
    exec.wait_for_error("program ended, to be started again");
    eventually("it reconnects", || (count(&exec.stderr(), "program connected") > 1).then_some(()));
    sleep(2 * period);
    assert_eq!(count(&exec.stderr(), KILLED), 1);
}

#[test]
#[ignore = "real fault scenario"]
fn the_watchdog_timer_restarts_when_a_paused_exec_resumes() {
    let (server, directory) = (vacant_server(), TempDir::new().unwrap());
    let period = Duration::from_secs(12);
    let exec = start(&server, &directory, period);
    exec.wait_for("works");
    send(worker(&exec), Signal::STOP);
    sleep(period);
    let resumed_at = Instant::now();
    send(worker(&exec), Signal::CONT);
    exec.wait_for_error(KILLED);
    assert!(resumed_at.elapsed() >= period);
}
