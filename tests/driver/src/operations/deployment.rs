//! The workers of one service, which are checked whenever time passes.

use std::time::Duration;

use n_and_i::WorkerState;
use n_and_i_test_support::paused::{pass, pick};
use n_and_i_test_support::{Ledger, Server};
use tokio::time::Instant;

use super::Outcome;
use super::history::{Release, TASKS};
use super::waits::Waits;
use super::worker::{Place, Worker};

/// Decides the precision of a measured wait.
const CHECKS_PER_INTERVAL: f64 = 20.0;

pub(super) struct Deployment {
    /// Oldest first.
    pub(super) running: Vec<Worker>,
    pub(super) drained: Vec<Worker>,
    stopping: Vec<Worker>,
    /// The release of every worker so far.
    pub(super) started: Vec<Release>,
    pub(super) waits: Waits,
    places: [Place; 2],
    ledger: Ledger<u32>,
}

impl Deployment {
    pub(super) fn new(is_rename: bool) -> Self {
        let first = Place { registry: Server::new().registry(), name: "feeds" };
        let second = if is_rename {
            Place { name: "renamed", ..first.clone() }
        } else {
            Place { registry: Server::new().registry(), name: first.name }
        };
        Self {
            running: Vec::new(),
            drained: Vec::new(),
            stopping: Vec::new(),
            started: Vec::new(),
            waits: Waits::new(),
            places: [first, second],
            ledger: Ledger::default(),
        }
    }

    /// Starts a worker, and waits until it is ready.
    pub(super) async fn add(&mut self, release: Release) -> Outcome {
        let worker = Worker::start(self.started.len(), release, &self.places, self.ledger.clone());
        let handle = worker.handle.clone();
        self.running.push(worker);
        self.started.push(release);
        self.waits.restart();
        self.until("readiness", &|_| handle.status().is_ready).await
    }

    pub(super) fn stop(&mut self, workers: Vec<Worker>) {
        for worker in workers {
            worker.handle.shutdown();
            self.stopping.push(worker);
        }
    }

    /// Stops the oldest workers, until at most `count` run.
    pub(super) fn shrink_to(&mut self, count: usize) {
        let surplus = self.running.len().saturating_sub(count);
        let oldest = self.running.drain(..surplus).collect();
        self.stop(oldest);
    }

    pub(super) fn kill_oldest(&mut self) {
        self.running.remove(0).process.abort();
        self.waits.restart();
    }

    /// Returns the release of the oldest worker that has tasks, or else of the oldest worker.
    pub(super) fn serving(&self) -> Release {
        let is_active = |worker: &&Worker| worker.handle.status().state == WorkerState::Active;
        self.running.iter().find(is_active).unwrap_or(&self.running[0]).release
    }

    pub(super) fn releases(&self) -> impl Iterator<Item = Release> {
        self.running.iter().map(|worker| worker.release)
    }

    /// Returns how many tasks the serving group must serve, given its limits on partitions.
    pub(super) fn room(&self) -> u32 {
        if self.releases().all(|release| release.room() == TASKS) {
            return TASKS;
        }
        let serving = self.serving();
        let members = || self.releases().filter(|release| release.shares_a_group_with(serving));
        let room = if members().all(|release| release.is_balanced) {
            members().map(Release::room).sum()
        } else {
            // Without load balancing, a worker does not take what exceeds another's limit.
            let lowest = members().map(Release::room).min().unwrap();
            lowest * u32::try_from(members().count()).unwrap()
        };
        TASKS.min(room)
    }

    /// Lets a little more than `seconds` pass, to vary the phase between operator and workers.
    pub(super) async fn pass(&mut self, seconds: u32) -> Outcome {
        pass(pick(&[0.007, 0.061, 0.173, 0.419, 0.887])).await;
        self.check().await?;
        let end = Instant::now() + Duration::from_secs(seconds.into());
        self.until("the time", &|_| Instant::now() >= end).await
    }

    pub(super) async fn await_exits(&mut self) -> Outcome {
        self.until("an exit", &|deployment| deployment.stopping.is_empty()).await
    }

    /// Waits until the tasks have been served without a break for four intervals.
    pub(super) async fn settle(&mut self) -> Outcome {
        self.await_exits().await?;
        let period = 4 * Duration::from_secs(self.running[0].release.interval.into());
        self.until("steady work", &|deployment| deployment.waits.stable_for() > period).await?;
        self.pass(0).await
    }

    async fn until(&mut self, what: &str, is_done: &dyn Fn(&Self) -> bool) -> Outcome {
        let deadline = Instant::now() + Duration::from_secs(3_600);
        while !is_done(self) {
            if Instant::now() > deadline {
                return Err(format!("waits for {what} for an hour"));
            }
            pass(self.seconds_between_checks()).await;
            self.check().await?;
        }
        Ok(())
    }

    fn seconds_between_checks(&self) -> f64 {
        let workers = self.running.iter().chain(&self.stopping);
        let shortest = workers.map(|worker| worker.release.interval).min();
        f64::from(shortest.unwrap_or(5)) / CHECKS_PER_INTERVAL
    }

    async fn check(&mut self) -> Outcome {
        let has_exited = |worker: &Worker| worker.process.is_finished();
        if self.running.iter().chain(&self.drained).any(has_exited) {
            return Err("a worker has exited by itself".into());
        }
        while let Some(index) = self.stopping.iter().position(has_exited) {
            self.stopping.remove(index).process.await.map_err(|panic| panic.to_string())?;
            self.waits.restart();
        }
        if let Some(violation) = self.ledger.violation() {
            return Err(violation);
        }
        self.waits.sample(&self.ledger, self.room());
        Ok(())
    }
}
