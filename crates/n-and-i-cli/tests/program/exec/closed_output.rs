//! A worker whose output has lost its reader gives up its tasks, but only if that keeps its program
//! from working.

use std::fs;
use std::io;
use std::process::{Child, Stdio};

use n_and_i_test_support::{RedisServer, eventually, spawn};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::child::Program;
use crate::exec::modes::{Mode, in_modes};
use crate::exec::timing::{LONG_INTERVAL, MEDIUM_INTERVAL};

/// Waits until the program has work, in any mode. With `--socket`, this closes the connection, for
/// which `exec` sends SIGTERM.
const GETS_WORK: &str = r#"trap '' TERM
    if [ -n "$N_AND_I_SOCKET" ]; then python3 -S "$JOB" crashes >/dev/null; else read -r; fi"#;

/// The stream of `exec` that is a pipe without a reader.
#[derive(Clone, Copy, PartialEq)]
enum Closed {
    Stdout,
    Stderr,
    Neither,
}

struct Worker {
    exec: Child,
    directory: TempDir,
    server: RedisServer,
}

impl Worker {
    /// In the script, `$run` counts the runs from 1.
    fn start(mode: Mode, closed: Closed, script: &str) -> Self {
        let (server, directory) = (mode.server(), TempDir::new().unwrap());
        let script = format!("{GETS_WORK}; echo >>runs; run=$(wc -l <runs); {script}");
        let mut command = match mode {
            Mode::Pairs => mode.shell(&server, MEDIUM_INTERVAL, &[], &script),
            _ => mode.shell(&server, LONG_INTERVAL, &["--time-to-finish=5m"], &script),
        };
        let stream = |name: &str, is_closed| -> Stdio {
            if is_closed {
                io::pipe().unwrap().1.into()
            } else {
                fs::File::create(directory.path().join(name)).unwrap().into()
            }
        };
        command.stdout(stream("stdout", closed == Closed::Stdout));
        command.stderr(stream("stderr", closed == Closed::Stderr));
        Self { exec: spawn(command.current_dir(&directory)), directory, server }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }

    fn runs(&self) -> usize {
        self.read("runs").len()
    }

    fn exit_code(&mut self) -> Option<i32> {
        eventually("exec exits", || self.exec.try_wait().unwrap()).code()
    }

    fn wait_for_run(&mut self, run: usize) {
        eventually("the program is restarted", || {
            assert_eq!(self.exec.try_wait().unwrap(), None, "exec must keep running");
            (self.runs() >= run).then_some(())
        });
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Ok(None) = self.exec.try_wait() {
            let _ = kill_process(Pid::from_child(&self.exec), Signal::KILL);
            let _ = self.exec.wait();
        }
    }
}

fn leaves_after_sigpipe(mode: Mode, closed: Closed, script: &str) -> Worker {
    let mut worker = Worker::start(mode, closed, script);
    assert_eq!(worker.exit_code(), Some(141), "{}", worker.read("stderr"));
    worker
}

#[test]
fn after_sigpipe_the_worker_leaves_and_another_one_gets_its_partitions() {
    in_modes(&Mode::WITH_PARTITIONS, |mode| {
        let worker = leaves_after_sigpipe(mode, Closed::Stderr, "echo result >&2");
        assert_eq!(worker.runs(), 1);
        // The first worker's lease would outlast the test.
        let job = r#"exec python3 -S "$JOB" 0"#;
        Program::run(&mut mode.shell(&worker.server, LONG_INTERVAL, &[], job)).wait_for("pids");
    });
}

#[test]
fn if_only_standard_output_is_closed_the_log_says_why_the_worker_leaves() {
    in_modes(&[Mode::Partitions, Mode::Each, Mode::Socket], |mode| {
        // A script exits with 141 if SIGPIPE kills its last command.
        let worker = leaves_after_sigpipe(mode, Closed::Stdout, "env echo result; exit");
        assert!(worker.read("stderr").contains("worker leaves, nothing reads the output of exec"));
    });
}

#[test]
#[ignore = "long run in real time"]
fn with_pairs_the_worker_leaves_after_sigpipe() {
    leaves_after_sigpipe(Mode::Pairs, Closed::Stdout, "echo result");
}

#[test]
#[ignore = "long run in real time"]
fn a_program_that_ignores_sigpipe_ends_the_worker_with_its_sixth_failure() {
    in_modes(&Mode::ALL, |mode| {
        let script = "trap '' PIPE; echo result >&2 || exit 3";
        let mut worker = Worker::start(mode, Closed::Stderr, script);
        assert_eq!(worker.exit_code(), Some(3));
        // On a busy machine, a run can take long enough to count as healthy.
        assert!(worker.runs() >= 6, "{}", worker.runs());
    });
}

#[test]
fn a_quiet_program_is_restarted_after_an_unrelated_failure() {
    in_modes(&Mode::WITH_PARTITIONS, |mode| {
        let script = r#"[ "$run" -gt 1 ] || exit 7; exec sleep 600"#;
        Worker::start(mode, Closed::Stderr, script).wait_for_run(2);
    });
}

#[test]
fn sigpipe_from_one_of_the_programs_own_pipes_is_an_ordinary_failure() {
    // With `--json-lines`, the program's standard output is a pipe that `exec` always reads.
    for (mode, closed) in [(Mode::Partitions, Closed::Neither), (Mode::JsonLines, Closed::Stdout)] {
        Worker::start(mode, closed, "echo result; kill -PIPE $$").wait_for_run(2);
    }
}

#[test]
#[ignore = "long run in real time"]
fn with_an_open_output_a_program_is_still_restarted_after_six_failures() {
    let mut worker = Worker::start(Mode::Partitions, Closed::Neither, "echo result; exit 1");
    worker.wait_for_run(7);
    assert!(worker.read("stdout").starts_with("result\n"));
}
