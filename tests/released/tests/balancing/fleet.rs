//! Processes of `balanced-worker` in one group, observed only through their output.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use n_and_i::boot_time;
use n_and_i_test_support::{PostgresServer, Process, RedisServer, eventually};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::output::{Job, Snapshot, assert_exclusive};

const PARTITIONS: usize = 12;

#[derive(Clone, Copy)]
pub(crate) enum Store {
    Redis,
    Postgres,
}

/// The version of the crates with which a worker was built.
#[derive(Clone, Copy)]
pub(crate) enum Version {
    Released,
    Current,
}

impl Version {
    fn program(self) -> PathBuf {
        match self {
            Self::Current => env!("CARGO_BIN_EXE_balanced-worker").into(),
            Self::Released => env::var_os("WORKER_869F397")
                .expect("WORKER_869F397 must be the path that .ci/build-release prints")
                .into(),
        }
    }
}

/// A group with its own server. A worker is known by its index, which is also its address. Dropping checks exclusivity.
pub(crate) struct Fleet {
    workers: Vec<Worker>,
    interval: Duration,
    url: String,
    directory: TempDir,
    _server: Box<dyn Any>,
}

struct Worker {
    process: Process,
    weight: u32,
    is_running: bool,
}

impl Fleet {
    pub(crate) fn new(store: Store, interval: Duration) -> Self {
        let (url, server): (_, Box<dyn Any>) = match store {
            Store::Redis => {
                let server = RedisServer::start();
                (server.url(), Box::new(server))
            }
            Store::Postgres => {
                let server = PostgresServer::start();
                (server.url("postgres"), Box::new(server))
            }
        };
        let directory = tempfile::tempdir().unwrap();
        Self { workers: Vec::new(), interval, url, directory, _server: server }
    }

    /// Starts a worker, and returns its index.
    pub(crate) fn start(&mut self, version: Version, weight: u32) -> usize {
        let index = self.workers.len();
        let mut command = Command::new(version.program());
        command.current_dir(self.directory.path()).env("NO_COLOR", "1").arg(&self.url);
        command.args([
            index.to_string(),
            weight.to_string(),
            self.interval.as_millis().to_string(),
        ]);
        self.workers.push(Worker {
            process: Process::start(&mut command),
            weight,
            is_running: true,
        });
        index
    }

    /// Starts a successor and then stops the worker, as a rolling update does. Returns the successor's index.
    pub(crate) fn replace(&mut self, worker: usize, version: Version) -> usize {
        let successor = self.start(version, self.workers[worker].weight);
        eventually("the successor has joined", || {
            let snapshot = Snapshot::latest(&self.workers[successor].process)?;
            snapshot.members.iter().any(|it| it.index == Some(successor)).then_some(())
        });
        self.shut_down(worker);
        successor
    }

    pub(crate) fn kill(&mut self, worker: usize) {
        self.workers[worker].process.signal(Signal::KILL);
        self.workers[worker].is_running = false;
    }

    /// Makes all of the worker's work fail from now on.
    pub(crate) fn break_work(&self, worker: usize) {
        fs::write(self.directory.path().join(format!("{worker}.broken")), "").unwrap();
    }

    pub(crate) fn set_drained(&self, worker: usize, is_drained: bool) {
        let file = self.directory.path().join(format!("{worker}.drain"));
        if is_drained { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }

    /// Waits until the group has settled with partition counts that satisfy `holds`, and has served every partition.
    pub(crate) fn wait_until(&self, what: &str, holds: impl Fn(&BTreeMap<usize, usize>) -> bool) {
        self.wait_for_snapshots(what, |snapshot| holds(&snapshot.counts()));
    }

    /// Waits until every worker reads a load for every other, whichever version reported it.
    pub(crate) fn wait_for_loads(&self) {
        let has_loads = |snapshot: &Snapshot| snapshot.members.iter().all(|it| it.load > 0.0);
        self.wait_for_snapshots("all loads are known", has_loads);
    }

    /// Shuts all workers down. Returns an error if any of them ever shared by count, which a stall can cause.
    pub(crate) fn stop(mut self) -> Result<(), String> {
        let mut lines = self.workers.iter().flat_map(|worker| worker.process.lines());
        let by_count = lines.find(|line| line.contains("shares by count"));
        for index in 0..self.workers.len() {
            if self.workers[index].is_running {
                self.shut_down(index);
            }
            let process = &self.workers[index].process;
            assert!(!process.says("damaged plan replaced"), "worker {index} rejected a plan");
        }
        by_count.map_or(Ok(()), Err)
    }

    fn shut_down(&mut self, index: usize) {
        let worker = &mut self.workers[index];
        worker.process.signal(Signal::TERM);
        assert!(worker.process.end().success(), "worker {index} shuts down gracefully");
        worker.is_running = false;
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Worker)> {
        self.workers.iter().enumerate().filter(|(_, worker)| worker.is_running)
    }

    /// Waits until each running worker has read a settled group that satisfies `holds`, and then for a job on each
    /// partition.
    fn wait_for_snapshots(&self, what: &str, holds: impl Fn(&Snapshot) -> bool) {
        let since = boot_time().as_nanos();
        let agrees = |it: Snapshot| it.time > since && self.is_settled(&it) && holds(&it);
        eventually(what, || {
            let mut snapshots = self.running().map(|(_, it)| Snapshot::latest(&it.process));
            snapshots.all(|snapshot| snapshot.is_some_and(agrees)).then_some(())
        });
        let since = boot_time().as_nanos();
        eventually(&format!("{what}, and all partitions are served"), || {
            let jobs = self.running().flat_map(|(index, it)| Job::all(index, &it.process));
            let served: BTreeSet<_> =
                jobs.filter(|job| job.start > since).map(|job| job.partition).collect();
            (served.len() == PARTITIONS).then_some(())
        });
    }

    /// Returns whether exactly the running workers are in the group, and own all partitions as the plan says.
    fn is_settled(&self, snapshot: &Snapshot) -> bool {
        let expected: BTreeSet<_> =
            self.running().map(|(index, it)| (Some(index), it.weight)).collect();
        let found: BTreeSet<_> = snapshot.members.iter().map(|it| (it.index, it.weight)).collect();
        snapshot.is_planned
            && found == expected
            && snapshot.members.iter().all(|it| it.owns_its_part)
            && snapshot.counts().values().sum::<usize>() == PARTITIONS
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if !thread::panicking() {
            let workers = self.workers.iter().enumerate();
            assert_exclusive(
                workers.flat_map(|(index, it)| Job::all(index, &it.process)).collect(),
            );
        }
    }
}
