//! One process: the real driver, and `run` with a closure that keeps several jobs going.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::{Config, Handle, Lease, Runtime, WorkerId};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::ledger::Ledger;
use crate::network::Link;
use crate::virtual_time::Host;

/// How many jobs a worker runs at a time. Each lane runs jobs of one length back to back: a
/// quarter of the longest job, half of it, and so on. So in a drain, the lanes with short jobs idle
/// until the slowest job has finished.
const LANES: u32 = 4;

pub(super) struct Worker {
    pub(super) id: WorkerId,
    pub(super) link: Link,
    handle: Handle,
    tasks: JoinSet<()>,
}

impl Worker {
    pub(super) fn start(
        host: Host,
        link: Link,
        config: Config,
        longest_job: Duration,
        ledger: Arc<Mutex<Ledger>>,
    ) -> Self {
        let id = host.simulated_id().expect("a host has an id");
        let (peers, driver) = n_and_i::discover(link.clone(), host, config);
        let handle = peers.handle();
        let jobs = Jobs { worker: id, origin: Instant::now(), longest: longest_job, ledger };

        let mut tasks = JoinSet::new();
        let driver = tasks.spawn(driver);
        tasks.spawn(async move {
            let Ok(()) = peers.run(async move |lease| jobs.run(lease).await).await;
            // The process exits when `run` returns.
            driver.abort();
        });
        Self { id, link, handle, tasks }
    }

    /// Starts a graceful shutdown, as SIGTERM does.
    pub(super) fn stop(&self) {
        self.handle.shutdown();
    }

    pub(super) fn kill(&mut self) {
        self.tasks.abort_all();
    }

    /// Passes on a panic of the worker's tasks, which Tokio has caught.
    pub(super) fn assert_no_panic(&mut self) {
        while let Some(result) = self.tasks.try_join_next() {
            assert!(!result.is_err_and(|error| error.is_panic()), "a worker has panicked");
        }
    }
}

/// The user's work in one worker.
struct Jobs {
    worker: WorkerId,
    /// When the worker started.
    origin: Instant,
    longest: Duration,
    ledger: Arc<Mutex<Ledger>>,
}

struct Job {
    /// From 1 to [`LANES`].
    lane: u32,
    time: Range<Instant>,
}

impl Jobs {
    /// Starts jobs while the lease is live, and then lets the running ones finish.
    async fn run(&self, lease: Lease) -> Result<(), Infallible> {
        let lease = Arc::new(lease);
        self.ledger.lock().unwrap().begin_run(self.worker, &lease);
        let group_capacity = LANES * u32::try_from(lease.n()).expect("a group is small");

        let mut running: Vec<Job> = (1..=LANES).map(|lane| self.start_job(lane)).collect();
        while let Some(job) = remove_first_to_end(&mut running) {
            sleep_until(job.time.end).await;
            self.ledger.lock().unwrap().record_job(job.time, group_capacity);
            if lease.is_live() {
                running.push(self.start_job(job.lane));
            }
        }
        Ok(())
    }

    /// Returns the lane's next job, which starts now.
    ///
    /// Jobs end at multiples of their length after the worker's start, so a lease's first jobs are
    /// shorter. That way, all builds have the same jobs running at each SIGTERM, even if they grant
    /// a lease at different times. Otherwise a build would win or lose by chance.
    fn start_job(&self, lane: u32) -> Job {
        let length = (self.longest * lane / LANES).as_millis();
        let now = Instant::now();
        let remaining = length - (now - self.origin).as_millis() % length;
        let remaining = Duration::from_millis(remaining.try_into().expect("a job takes seconds"));
        Job { lane, time: now..now + remaining }
    }
}

fn remove_first_to_end(jobs: &mut Vec<Job>) -> Option<Job> {
    let first = (0..jobs.len()).min_by_key(|&index| jobs[index].time.end)?;
    Some(jobs.swap_remove(first))
}
