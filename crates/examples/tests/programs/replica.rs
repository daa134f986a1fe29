//! A process of an example service.

use std::process::Command;

use n_and_i_test_support::{Port, Process, eventually};

use crate::http;

pub(super) struct Replica {
    pub(super) address: String,
    pub(super) process: Process,
}

impl Replica {
    /// Starts a replica, and waits until its health endpoint answers.
    ///
    /// Its port goes to `ports`, to outlive it: a stale address must never lead to another test's
    /// process.
    pub(super) fn start(command: &mut Command, ports: &mut Vec<Port>) -> Self {
        let port = Port::claim();
        let address = format!("127.0.0.1:{}", port.number());
        ports.push(port);
        // `PGAPPNAME` lets a test find the replica's connections in `pg_stat_activity`.
        command.env("ADDRESS", &address).env("PGAPPNAME", &address).env("NO_COLOR", "1");
        let process = Process::start(command);
        eventually("the replica listens", || http::partitions(&address));
        Self { address, process }
    }

    /// Returns whether the replica has logged the event `message` with `cause` in it exactly once.
    pub(super) fn has_logged(&self, message: &str, cause: &str) -> bool {
        let lines = self.process.lines();
        lines.iter().any(|line| line.contains(message) && line.matches(cause).count() == 1)
    }
}

/// Waits until the replicas have equal shares of this many partitions.
pub(super) fn await_equal_shares(replicas: &[Replica], partitions: usize) {
    eventually("the partitions are shared", || {
        let is_fair = |owned: &usize| owned.abs_diff(partitions / replicas.len()) <= 1;
        let shares =
            replicas.iter().map(|replica| http::partitions(&replica.address).filter(is_fair));
        (shares.sum::<Option<usize>>()? == partitions).then_some(())
    });
}
