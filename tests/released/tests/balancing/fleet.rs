//! Worker processes in one group, observed only through their output.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use n_and_i::boot_time;
use n_and_i_test_support::{Process, RedisServer, TestDatabase, eventually};
use rustix::process::Signal;
use tempfile::TempDir;

use super::output::{
    Job, Limits, Snapshot, assert_exclusive, latest_owners, longest_pause, most_at_once,
};

const PARTITIONS: usize = 12;

#[derive(Clone, Copy)]
pub(crate) enum Store {
    Redis,
    Postgres,
}

/// A program, and the version of the crates with which it was built.
#[derive(Clone, Copy)]
pub(crate) enum Build {
    /// `balanced-worker` with the crates of `869f397`.
    Of869f397,
    /// `limited-worker` with the crates of `e2be5b0`.
    OfE2be5b0,
    /// `limited-worker` with the crates of `bbe39788`.
    OfBbe39788,
    /// `limited-worker` with the crates of `bb351fdb`.
    OfBb351fdb,
    /// `limited-worker` with the crates of `7358a4d9`.
    Of7358a4d9,
    /// `balanced-worker` with the current crates.
    Current,
    /// `limited-worker` with the current crates.
    CurrentLimited,
    /// `embedded-worker` with the current crates.
    CurrentEmbedded,
}

impl Build {
    fn command(self) -> Command {
        let released = |variable: &str| {
            env::var(variable).unwrap_or_else(|_| {
                panic!("{variable} must be the path that .ci/build-release prints")
            })
        };
        let programs = env!("CARGO_BIN_EXE_programs-e2be5b0");
        let (binary, program) = match self {
            Self::Of869f397 => (released("WORKER_869F397"), None),
            Self::OfE2be5b0 => (released("PROGRAMS_E2BE5B0"), Some("limited-worker")),
            Self::OfBbe39788 => (released("PROGRAMS_BBE39788"), Some("limited-worker")),
            Self::OfBb351fdb => (released("PROGRAMS_BB351FDB"), Some("limited-worker")),
            Self::Of7358a4d9 => (released("PROGRAMS_7358A4D9"), Some("limited-worker")),
            Self::Current => (env!("CARGO_BIN_EXE_balanced-worker").to_owned(), None),
            Self::CurrentLimited => (programs.to_owned(), Some("limited-worker")),
            Self::CurrentEmbedded => (programs.to_owned(), Some("embedded-worker")),
        };
        let mut command = Command::new(binary);
        command.args(program);
        command
    }
}

/// A group with its own store. A worker is known by its index, which is also its address. Dropping checks exclusivity
/// and the limits.
pub(crate) struct Fleet {
    workers: Vec<Worker>,
    interval: Duration,
    url: String,
    directory: TempDir,
    _store: Box<dyn Any>,
}

struct Worker {
    process: Process,
    weight: u32,
    limit: Option<usize>,
    is_running: bool,
}

impl Fleet {
    pub(crate) fn new(store: Store, interval: Duration) -> Self {
        let (url, store): (_, Box<dyn Any>) = match store {
            Store::Redis => {
                let server = RedisServer::start();
                (server.url(), Box::new(server))
            }
            Store::Postgres => {
                let database = TestDatabase::create();
                (database.url(), Box::new(database))
            }
        };
        let directory = tempfile::tempdir().unwrap();
        Self { workers: Vec::new(), interval, url, directory, _store: store }
    }

    /// Starts a worker, and returns its index.
    pub(crate) fn start(&mut self, build: Build, weight: u32) -> usize {
        self.spawn(build, weight, None)
    }

    /// Starts a worker that takes at most `limit` partitions, and returns its index.
    pub(crate) fn start_with_limit(&mut self, build: Build, limit: usize) -> usize {
        self.spawn(build, 1, Some(limit))
    }

    fn spawn(&mut self, build: Build, weight: u32, limit: Option<usize>) -> usize {
        let index = self.workers.len();
        let mut command = build.command();
        command.current_dir(self.directory.path()).env("NO_COLOR", "1").arg(&self.url);
        command.args([
            index.to_string(),
            weight.to_string(),
            self.interval.as_millis().to_string(),
        ]);
        command.args(limit.map(|limit| limit.to_string()));
        self.workers.push(Worker {
            process: Process::start(&mut command),
            weight,
            limit,
            is_running: true,
        });
        index
    }

    /// Starts a successor and then stops the worker, as a rolling update does. Returns the successor's index.
    pub(crate) fn replace(&mut self, worker: usize, build: Build) -> usize {
        let Worker { weight, limit, .. } = self.workers[worker];
        let successor = self.spawn(build, weight, limit);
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

    /// Gives partition 0 as much load as all the others together. `balanced-worker` ignores this.
    pub(crate) fn heat_one_partition(&self) {
        fs::write(self.directory.path().join("hot"), "").unwrap();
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

    /// Waits until every worker reads the limits of all, and how many partitions they leave unowned.
    pub(crate) fn wait_for_limits(&self) {
        let limits = self.running().filter_map(|(index, worker)| Some((index, worker.limit?)));
        let expected =
            Limits { without_room: PARTITIONS - self.room(), by_worker: limits.collect() };
        self.wait_until("the group has settled", |_| true);
        for (_, worker) in self.running() {
            eventually("the limits are known", || {
                (Limits::latest(&worker.process)? == expected).then_some(())
            });
        }
    }

    /// Waits until the lookups of `embedded-worker` name the worker that has each partition's latest job.
    pub(crate) fn wait_for_lookups(&self, embedder: usize) {
        eventually("the lookups name the owners", || {
            let mut jobs = self.jobs();
            jobs.sort_by_key(|job| job.start);
            let mut owners = vec![None; PARTITIONS];
            for job in jobs {
                owners[job.partition as usize] = Some(job.worker);
            }
            let is_complete = owners.iter().all(Option::is_some);
            (is_complete && latest_owners(&self.workers[embedder].process)? == owners).then_some(())
        });
    }

    /// Asserts that the group has always followed a plan, and that no partition has waited for an
    /// interval. Only a long interval makes that independent of stalls.
    pub(crate) fn assert_undisturbed(&self) {
        for (index, worker) in self.workers.iter().enumerate() {
            for event in ["shares by count", "lease expired"] {
                assert!(!worker.process.says(event), "worker {index}: {event}");
            }
        }
        let pause = longest_pause(self.jobs());
        println!("the longest pause took {pause:.1?}");
        assert!(pause < self.interval);
    }

    /// Shuts all workers down.
    pub(crate) fn stop(mut self) {
        for index in 0..self.workers.len() {
            if self.workers[index].is_running {
                self.shut_down(index);
            }
            let process = &self.workers[index].process;
            assert!(!process.says("damaged plan replaced"), "worker {index} rejected a plan");
        }
    }

    pub(crate) fn shut_down(&mut self, index: usize) {
        let worker = &mut self.workers[index];
        worker.process.signal(Signal::TERM);
        assert!(worker.process.end().success(), "worker {index} shuts down gracefully");
        worker.is_running = false;
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Worker)> {
        self.workers.iter().enumerate().filter(|(_, worker)| worker.is_running)
    }

    fn jobs(&self) -> Vec<Job> {
        let workers = self.workers.iter().enumerate();
        workers.flat_map(|(index, worker)| Job::all(index, &worker.process)).collect()
    }

    /// Returns how many partitions the running workers can own.
    fn room(&self) -> usize {
        let limits = self.running().map(|(_, worker)| worker.limit.unwrap_or(PARTITIONS));
        limits.sum::<usize>().min(PARTITIONS)
    }

    /// Waits until each running worker has read a settled group that satisfies `holds`, and then for a job on each
    /// partition that has room.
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
            (served.len() >= self.room()).then_some(())
        });
    }

    /// Returns whether exactly the running workers are in the group, and own as many partitions as they can, as
    /// the plan says.
    fn is_settled(&self, snapshot: &Snapshot) -> bool {
        let expected: BTreeSet<_> =
            self.running().map(|(index, it)| (Some(index), it.weight)).collect();
        let found: BTreeSet<_> = snapshot.members.iter().map(|it| (it.index, it.weight)).collect();
        snapshot.is_planned
            && found == expected
            && snapshot.members.iter().all(|it| it.owns_its_part)
            && snapshot.counts().values().sum::<usize>() == self.room()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if !thread::panicking() {
            assert_exclusive(self.jobs());
            for (index, worker) in self.workers.iter().enumerate() {
                let most = most_at_once(&Job::all(index, &worker.process));
                let limit = worker.limit.unwrap_or(PARTITIONS);
                assert!(
                    most <= limit,
                    "worker {index} ran {most} partitions, its limit is {limit}"
                );
            }
        }
    }
}
