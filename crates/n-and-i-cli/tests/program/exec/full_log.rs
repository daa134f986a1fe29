//! A standard error that nobody reads does not prevent a stop.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

use n_and_i_test_support::{RedisServer, eventually, spawn};
use rustix::process::{Pid, Signal, kill_process};

use crate::exec::shell;
use crate::exec::timing::{LONG_INTERVAL, vacant_server};

/// An `exec` whose program runs, and whose standard error is full.
struct Clogged {
    exec: Child,
    /// The process that holds the lease.
    worker: Pid,
    _unread: UnixStream,
}

impl Clogged {
    fn start(server: &RedisServer, interval: &str) -> Self {
        let (unread, mut stderr) = UnixStream::pair().unwrap();
        let mut command =
            shell(server, interval, &["--partitions=1"], "echo $PPID; exec sleep 600");
        command.stdout(Stdio::piped()).stderr(OwnedFd::from(stderr.try_clone().unwrap()));
        let mut exec = spawn(&mut command);
        let parent = BufReader::new(exec.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
        let worker = Pid::from_raw(parent.parse().unwrap()).unwrap();
        assert!(BufReader::new(&unread).lines().any(|line| line.unwrap().contains("has tasks")));

        stderr.set_nonblocking(true).unwrap();
        while stderr.write(b".").is_ok() {}
        stderr.set_nonblocking(false).unwrap();
        Self { exec, worker, _unread: unread }
    }

    /// Sends SIGTERM, and returns the exit code.
    fn stop(&mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.exec), Signal::TERM).unwrap();
        eventually("it exits", || self.exec.try_wait().unwrap()).code()
    }
}

impl Drop for Clogged {
    fn drop(&mut self) {
        // It has already ended, unless the test has failed.
        let _ = self.exec.kill();
        let _ = self.exec.wait();
    }
}

#[test]
fn the_program_gets_its_sigterm() {
    let server = vacant_server();
    assert_eq!(Clogged::start(&server, LONG_INTERVAL).stop(), Some(128 + 15));
}

#[test]
#[ignore = "real fault scenario"]
fn the_supervisor_exits_after_it_has_killed_a_frozen_worker() {
    let server = RedisServer::start();
    let mut clogged = Clogged::start(&server, "2s");
    kill_process(clogged.worker, Signal::STOP).unwrap();
    assert_eq!(clogged.stop(), Some(128 + 9));
}
