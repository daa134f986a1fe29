//! Under faults, tasks stay exclusive, work goes on, and no process leaks.

use std::fs;
use std::process::{Command, Stdio};

use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::child::Program;
use crate::exec::faults::{children, runs, wait_until_gone, worker};
use crate::exec::{number, send};

const TASK_LOCKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/exec/task-locks.sh");

/// Workers of a group, and what their programs write.
struct Group {
    server: RedisServer,
    log: TaskLog,
}

/// The log of the programs that work on tasks 0 to 11.
pub(super) struct TaskLog {
    directory: TempDir,
}

/// A line of the log.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) what: String,
    pub(super) pid: Pid,
    /// The pair, or the partitions.
    share: String,
}

impl TaskLog {
    pub(super) fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap() }
    }

    /// The program and its arguments.
    pub(super) fn program<'a>(&'a self, manner: &'a str) -> [&'a str; 4] {
        ["--", TASK_LOCKS, self.directory.path().to_str().unwrap(), manner]
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        // The last line may not be all there yet.
        let whole = log.rsplit_once('\n').map_or("", |(whole, _)| whole);
        let entry = |line: &str| {
            let [what, pid, share, _] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let [what, share] = [what, share].map(str::to_owned);
            Entry { what, pid: number(pid).expect("a process"), share }
        };
        whole.lines().map(entry).collect()
    }

    /// Returns the assignments of the running programs that are not draining.
    pub(super) fn shares(&self) -> Vec<String> {
        let log = self.entries();
        let is_last = |at: usize| !log[at + 1..].iter().any(|later| later.pid == log[at].pid);
        let working = log
            .iter()
            .enumerate()
            .filter(|(at, entry)| entry.what == "working" && is_last(*at) && runs(entry.pid));
        let mut shares: Vec<_> = working.map(|(_, entry)| entry.share.clone()).collect();
        shares.sort_unstable();
        shares
    }
}

impl Group {
    fn start(&self, manner: &str) -> Program {
        Program::start(&super::words(&self.server.url(), "2s", &self.log.program(manner)))
    }

    /// Waits until `count` programs run with distinct pairs and none is draining.
    fn settle(&self, count: usize) {
        let expected: Vec<_> = (0..count).map(|i| format!("{i}/{count}")).collect();
        eventually(&format!("{count} settle"), || (self.log.shares() == expected).then_some(()));
    }

    /// Asserts that no task has had two owners, and that no program is left.
    fn assert_exclusive_and_gone(&self) {
        let log = self.log.entries();
        assert!(log.iter().all(|entry| entry.what != "CONFLICT"), "{log:#?}");
        for entry in log {
            assert!(!runs(entry.pid), "left behind: {entry:?}");
        }
    }
}

/// A late renewal may restart any program at any time, so the test does not follow single runs.
#[test]
#[ignore = "real fault scenario"]
fn no_task_has_two_owners_through_kills_freezes_and_a_redis_outage() {
    let group = Group { server: RedisServer::start(), log: TaskLog::new() };
    let program_of = |supervisor: &Program| {
        eventually("a program runs", || children(worker(supervisor)).first().copied())
    };
    let mut first = group.start("polite");
    let second = group.start("polite");
    let third = group.start("stubborn");
    group.settle(3);

    eventually("a program is killed", || kill_process(program_of(&first), Signal::KILL).ok());
    let fourth = group.start("polite");
    group.settle(4);

    first.signal(Signal::TERM);
    second.signal(Signal::KILL);
    first.end();
    group.settle(2);

    let frozen = worker(&fourth);
    send(frozen, Signal::STOP);
    wait_until_gone(&children(frozen));
    // The supervisor replaces a frozen worker only if that had a program.
    let _ = kill_process(frozen, Signal::KILL);
    group.settle(2);

    // Suspend the server until all leases have expired.
    let programs = [&third, &fourth].map(program_of);
    group.server.suspend();
    wait_until_gone(&programs);
    group.server.resume();
    group.settle(2);

    third.signal(Signal::TERM);
    fourth.signal(Signal::TERM);
    for mut supervisor in [third, fourth] {
        supervisor.end();
    }
    group.assert_exclusive_and_gone();
}

/// Starts processes that sleep until the result is dropped, which closes their input.
fn start_sleepers(count: u32) -> Program {
    let script = format!("exec 3<&0; for _ in $(seq {count}); do read _ <&3 & done; echo asleep");
    let sleepers = Program::run(Command::new("sh").args(["-c", &script]).stdin(Stdio::piped()));
    sleepers.wait_for("asleep");
    sleepers
}

#[test]
#[ignore = "real fault scenario"]
fn among_thousands_of_processes_no_task_has_two_owners_if_programs_ignore_sigterm() {
    let _sleepers = start_sleepers(5_000);
    let group = Group { server: RedisServer::start(), log: TaskLog::new() };
    let mut first = group.start("stubborn");
    let second = group.start("stubborn");
    group.settle(2);

    let third = group.start("stubborn");
    group.settle(3);

    first.signal(Signal::TERM);
    group.settle(2);
    first.end();

    second.signal(Signal::TERM);
    third.signal(Signal::TERM);
    for mut supervisor in [second, third] {
        supervisor.end();
    }
    group.assert_exclusive_and_gone();
}
