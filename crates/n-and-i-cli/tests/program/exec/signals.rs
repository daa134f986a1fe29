//! Which signals shut `exec` down, and which of them cut a shutdown short.

use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use super::faults::{processes, runs};
use super::modes::{Mode, in_modes};
use super::timing::{LONG_INTERVAL, MEDIUM_INTERVAL, vacant_server};
use super::{DRAINS, shell, start_shell};
use crate::child::Program;

/// Longer than a program survives a forced stop, at the [`MEDIUM_INTERVAL`].
const BEYOND_THE_LEASE: Duration = Duration::from_secs(10);
/// Longer than the time within which a signal counts as a duplicate.
const BETWEEN_SIGNALS: Duration = Duration::from_millis(700);

/// Starts `exec` below `env` with this option, which sets how it inherits SIGHUP.
fn start_with(option: &str, exec: &Command) -> Program {
    let mut command = Command::new("env");
    command.arg(option).arg(exec.get_program()).args(exec.get_args());
    let worker = Program::run(command.stdin(Stdio::null()));
    worker.wait_for("started");
    worker
}

#[test]
fn sighup_is_a_graceful_shutdown() {
    let server = vacant_server();
    let exec = shell(&server, LONG_INTERVAL, &["--partitions=1"], DRAINS);
    let mut worker = start_with("--default-signal=HUP", &exec);
    worker.signal(Signal::HUP);
    assert_eq!(worker.end().code(), Some(3), "{:?}", worker.stderr());
    assert_eq!(worker.stdout(), ["started", "drained"]);
}

#[test]
fn sighup_is_ignored_as_under_nohup() {
    let server = vacant_server();
    let exec = shell(&server, LONG_INTERVAL, &["--partitions=1"], DRAINS);
    let mut worker = start_with("--ignore-signal=HUP", &exec);
    worker.signal(Signal::HUP);
    sleep(Duration::from_millis(400));
    assert_eq!(worker.stdout(), ["started"]);
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().code(), Some(3), "{:?}", worker.stderr());
}

#[test]
#[ignore = "long run in real time"]
fn only_a_further_sigint_cuts_a_shutdown_short() {
    in_modes(&Mode::WITH_PARTITIONS, |mode| {
        let server = mode.server();
        let script = r#"exec python3 -S "$JOB" hangs"#;
        let options = ["--time-to-finish=1h"];
        let mut worker = Program::run(&mut mode.shell(&server, MEDIUM_INTERVAL, &options, script));
        let program = processes(&worker, 0)[0];
        for signal in [Signal::INT, Signal::TERM, Signal::TERM, Signal::QUIT, Signal::HUP] {
            worker.signal(signal);
            sleep(BETWEEN_SIGNALS);
        }
        sleep(BEYOND_THE_LEASE);
        assert!(runs(program), "the program must still have its time to finish");
        worker.signal(Signal::INT);
        assert_eq!(worker.end().code(), Some(128 + 9), "{:?}", worker.stderr());
    });
}

#[test]
#[ignore = "long run in real time"]
fn the_first_signal_does_not_cut_short_a_shutdown_that_a_program_has_begun() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    let script = format!(
        r#"cd {}
        if [ "$N_AND_I_PARTITION" = 0 ]; then until [ -e started ]; do sleep 0.05; done; exit 5; fi
        trap 'echo asked' TERM; echo "pids $$"; : >started
        until [ -e done ]; do sleep 0.1; done; echo finished"#,
        directory.path().display()
    );
    let options = ["--each", "--partitions=2", "--restart=never", "--time-to-finish=1h"];
    let mut worker = start_shell(&server, MEDIUM_INTERVAL, &options, &script);
    worker.wait_for("asked");
    worker.signal(Signal::TERM);
    sleep(BEYOND_THE_LEASE);
    std::fs::write(directory.path().join("done"), "").unwrap();
    assert_eq!(worker.end().code(), Some(5), "{:?}", worker.stderr());
    assert_eq!(worker.stdout().last().unwrap(), "finished");
}
