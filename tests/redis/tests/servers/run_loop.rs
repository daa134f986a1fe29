//! Tests `Peers::run` during a rolling restart. Every run of a task is logged, and the log is
//! checked for overlaps and for work past a deadline.

use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::{Config, Handle, Instant, Lease, boot_time};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Ledger, RedisServer, Sharing, Tenure, eventually_async};
use tokio::task::JoinHandle;

const INTERVAL: Duration = Duration::from_millis(400);
const WORKERS: usize = 5;
const TASKS: u64 = 40;

thread_local! {
    /// When this thread began its latest poll of a worker. The library checks the deadline after
    /// that, so unlike a reading in the work itself, no stall can move it past the deadline.
    static POLLED_AT: Cell<Instant> = Cell::new(boot_time());
}

/// One run of one task.
#[derive(Clone, Debug)]
struct Run {
    task: u64,
    worker: usize,
    token: i64,
    start: Instant,
    /// When the task finished, or when it was last polled before it was cancelled.
    end: Instant,
    finished: bool,
    /// The drain deadline during the last poll. The driver can shorten it afterwards.
    deadline: Instant,
}

/// Every run that has ended.
#[derive(Clone, Default)]
struct TaskLog(Arc<Mutex<Vec<Run>>>);

impl TaskLog {
    fn runs(&self) -> Vec<Run> {
        self.0.lock().unwrap().clone()
    }

    /// Runs a task if the lease is live, and logs it when it has finished or was dropped.
    async fn run<S>(&self, task: u64, worker: usize, lease: &Lease<S>) {
        let start = boot_time();
        if !lease.is_live() {
            return;
        }
        let (polled, deadline, finished) = (start, start, false);
        let mut running =
            Running { task, worker, lease, start, polled, deadline, finished, log: self };
        let mut work = pin!(tokio::time::sleep(length(task)));
        poll_fn(|cx| {
            running.polled = POLLED_AT.get().max(start);
            running.deadline = lease.drain_window().deadline();
            work.as_mut().poll(cx)
        })
        .await;
        running.finished = true;
    }
}

/// Returns how long a task takes. One task in ten outlasts any drain, so it gets cancelled. Some
/// workers own none of those.
fn length(task: u64) -> Duration {
    if task.is_multiple_of(10) { 3 * INTERVAL } else { INTERVAL / 40 }
}

struct Running<'a, S> {
    task: u64,
    worker: usize,
    lease: &'a Lease<S>,
    start: Instant,
    polled: Instant,
    deadline: Instant,
    finished: bool,
    log: &'a TaskLog,
}

impl<S> Drop for Running<'_, S> {
    fn drop(&mut self) {
        self.log.0.lock().unwrap().push(Run {
            task: self.task,
            worker: self.worker,
            token: self.lease.token(),
            start: self.start,
            end: self.polled,
            finished: self.finished,
            deadline: self.deadline,
        });
    }
}

/// Whether a lease covers a task.
type Owns<S> = fn(&Lease<S>, u64) -> bool;

/// Runs the tasks it owns, one after the other, again and again.
async fn work<S>(
    worker: usize,
    lease: Lease<S>,
    owns: Owns<S>,
    log: TaskLog,
) -> Result<(), Infallible> {
    while lease.is_live() {
        for task in (0..TASKS).filter(|task| owns(&lease, *task)) {
            log.run(task, worker, &lease).await;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

struct Worker {
    handle: Handle,
    running: JoinHandle<Result<(), Infallible>>,
}

impl Worker {
    async fn stop(self) {
        self.handle.stop();
        assert_eq!(self.running.await.expect("the work does not panic"), Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn runs_of_a_task_never_overlap_in_a_rolling_restart_with_pairs() {
    let config = Config::new("restarted", INTERVAL).unwrap().with_gap(0.4).unwrap();
    rolling_restart(&config, Lease::owns).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn runs_of_a_task_never_overlap_in_a_rolling_restart_with_partitions() {
    let config = Config::new("restarted", INTERVAL).unwrap();
    let config = config.with_partitions(TASKS.try_into().unwrap()).unwrap();
    rolling_restart(&config, |lease, task| lease.owns_partition(task.try_into().unwrap())).await;
}

async fn rolling_restart<S: Sharing>(config: &Config<S>, owns: Owns<S>) {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let log = TaskLog::default();
    let start = |number| {
        let peers = n_and_i_tokio::discover(S::registry(registry.clone()), config.clone()).unwrap();
        let (handle, log) = (peers.handle(), log.clone());
        let mut run = Box::pin(peers.run(move |lease| work(number, lease, owns, log.clone())));
        let running = tokio::spawn(poll_fn(move |cx| {
            POLLED_AT.set(boot_time());
            run.as_mut().poll(cx)
        }));
        Worker { handle, running }
    };
    let mut workers: VecDeque<Worker> = (0..WORKERS).map(start).collect();
    all_finish(&log, boot_time()).await;

    for new in WORKERS..2 * WORKERS {
        // At a constant pace, every stop could hit the same phase of a long task, and always have
        // the same outcome.
        tokio::time::sleep(length(0) * u32::try_from(new % 7).unwrap() / 7).await;
        let old = workers.pop_front().unwrap();
        old.handle.stop();
        workers.push_back(start(new));
        old.stop().await;
        let runs = || log.runs().iter().any(|run| run.worker == new).then_some(());
        eventually_async("the new worker runs tasks", runs).await;
    }
    // Every task must still complete after the restarts, even one that was cancelled.
    all_finish(&log, boot_time()).await;
    for worker in workers {
        worker.stop().await;
    }
    check(&log.runs());
}

/// Waits until every task has been started after this time and finished.
async fn all_finish(log: &TaskLog, since: Instant) {
    eventually_async("every task finishes", || {
        let runs = log.runs();
        let finished = |task: u64| {
            runs.iter().any(|run| run.task == task && run.finished && run.start >= since)
        };
        (0..TASKS).all(finished).then_some(())
    })
    .await;
}

fn check(runs: &[Run]) {
    let job = |run: &Run| {
        let [from, until] = [run.start, run.end].map(Instant::as_nanos);
        (run.task, Tenure { worker: run.worker, token: Some(run.token), from, until })
    };
    Ledger::of_jobs(runs.iter().map(job)).check();
    for run in runs {
        assert!(run.end <= run.deadline, "ran on after its window: {run:?}");
    }
}
