//! With `--restart never`, only a program's own exit ends `exec`, even if the lease has ended.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::Signal;
use tempfile::TempDir;

use super::faults::{processes, runs, wait_until_gone, worker};
use super::modes::{Mode, in_modes};
use super::send;
use super::timing::MEDIUM_INTERVAL;
use crate::child::Program;

/// The modes in which the end of a lease stops the program, and the next lease starts it again.
const MODES: [Mode; 2] = [Mode::Pairs, Mode::Partitions];
/// Longer than a lease lasts without a renewal, at the [`MEDIUM_INTERVAL`].
const BEYOND_THE_LEASE: Duration = Duration::from_secs(10);

/// Starts a program that exits with 7 once the file `done` exists, and with 0 on its stop signal.
fn start(mode: Mode, server: &RedisServer) -> (Program, TempDir) {
    let script = r#"trap 'exit 0' TERM; echo "pids $$"
        until [ -e done ]; do sleep 0.2; done; echo finished; exit 7"#;
    let directory = TempDir::new().unwrap();
    let mut command = mode.shell(server, MEDIUM_INTERVAL, &["--restart=never"], script);
    (Program::run(command.current_dir(&directory)), directory)
}

/// Asserts that the program starts a second time, and that its own exit then ends `exec`.
fn assert_restarts(mut supervisor: Program, directory: &TempDir) {
    processes(&supervisor, 1);
    fs::write(directory.path().join("done"), "").unwrap();
    assert_eq!(supervisor.end().code(), Some(7), "{:?}", supervisor.stderr());
}

#[test]
#[ignore = "real fault scenario"]
fn a_program_that_exits_while_exec_is_frozen_beyond_its_lease_does_not_run_again() {
    in_modes(&MODES, |mode| {
        let server = mode.server();
        let (mut supervisor, directory) = start(mode, &server);
        let program = processes(&supervisor, 0);
        let worker = worker(&supervisor);
        supervisor.signal(Signal::STOP);
        send(worker, Signal::STOP);
        fs::write(directory.path().join("done"), "").unwrap();
        wait_until_gone(&program);
        sleep(BEYOND_THE_LEASE);

        // The worker resumes first, because the supervisor would kill a worker that is far too late.
        send(worker, Signal::CONT);
        eventually("the worker exits", || (!runs(worker)).then_some(()));
        supervisor.signal(Signal::CONT);
        assert_eq!(supervisor.end().code(), Some(7), "{:?}", supervisor.stderr());
        assert_eq!(supervisor.stdout()[1..], ["finished"], "the program must run only once");
    });
}

#[test]
#[ignore = "real fault scenario"]
fn a_program_that_the_supervisor_has_killed_while_the_worker_was_frozen_runs_again() {
    in_modes(&MODES, |mode| {
        let server = mode.server();
        let (supervisor, directory) = start(mode, &server);
        let program = processes(&supervisor, 0);
        let worker = worker(&supervisor);
        send(worker, Signal::STOP);
        wait_until_gone(&program);
        send(worker, Signal::CONT);
        assert_restarts(supervisor, &directory);
    });
}

#[test]
#[ignore = "real fault scenario"]
fn a_program_that_exits_on_its_stop_signal_in_an_outage_runs_again() {
    in_modes(&MODES, |mode| {
        let server = mode.server();
        let (supervisor, directory) = start(mode, &server);
        let program = processes(&supervisor, 0);
        server.suspend();
        wait_until_gone(&program);
        server.resume();
        assert_restarts(supervisor, &directory);
    });
}

/// If the worker freezes before it has reported a renewal, the supervisor kills the program at the
/// old deadline, although the lease is live. If the freeze misses that moment, the lease expires,
/// and the program must restart too.
#[test]
#[ignore = "real fault scenario"]
fn a_program_that_the_supervisor_has_killed_under_a_live_lease_runs_again() {
    let server = Mode::Pairs.server();
    let (supervisor, directory) = start(Mode::Pairs, &server);
    let program = processes(&supervisor, 0);
    let worker = worker(&supervisor);
    // At first, the worker's polls coincide with its renewals. Let them drift apart.
    let calls = server.calls("evalsha") + 4;
    eventually("the worker renews", || (server.calls("evalsha") >= calls).then_some(()));
    sleep(Duration::from_millis(10));
    send(worker, Signal::STOP);
    wait_until_gone(&program);
    send(worker, Signal::CONT);
    assert_restarts(supervisor, &directory);
}
