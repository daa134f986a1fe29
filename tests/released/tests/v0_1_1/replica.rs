//! Processes of the HTTP service `counters`.

use std::process::Command;
use std::time::Duration;

use n_and_i_test_support::{Process, RedisServer, eventually};
use tempfile::TempDir;

/// What the replicas of one group share.
pub(crate) struct Service {
    server: RedisServer,
    /// Has the saved counters.
    directory: TempDir,
    interval: Duration,
}

pub(crate) struct Replica {
    pub(crate) process: Process,
    pub(crate) address: String,
}

impl Service {
    pub(crate) fn new(interval: Duration) -> Self {
        Self { server: RedisServer::start(), directory: tempfile::tempdir().unwrap(), interval }
    }

    /// Starts a replica. With `published`, the others forward to that address instead of its own.
    pub(crate) fn start(&self, binary: &str, published: Option<&str>) -> Replica {
        let mut command = Command::new(binary);
        command.current_dir(self.directory.path()).env("NO_COLOR", "1");
        command.arg("counters").arg(self.server.url());
        command.arg(self.interval.as_millis().to_string()).args(published);
        let process = Process::start(&mut command);
        let address = eventually("the replica listens", || {
            let lines = process.lines();
            lines.iter().find_map(|line| line.strip_prefix("listens on ")).map(str::to_owned)
        });
        Replica { process, address }
    }
}
