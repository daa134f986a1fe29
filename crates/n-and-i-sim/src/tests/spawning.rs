//! A consumer that spawns its jobs, and is back in `next` while they run.
//!
//! The loop never calls `finished`, and nothing cancels a short job. So the jobs are exclusive only
//! because the library waits for their clones of an ended lease.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use n_and_i::{Lease, Peers};
use tokio::task::{JoinError, JoinSet};

use super::TASKS;
use super::ledger::Job;
use super::task::Worker;

/// A variant of the loop, for tests in which every process runs it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Variant {
    Correct,
    /// Acknowledges each change at once, although jobs still run.
    CallsFinished,
}

pub(super) async fn run<S: 'static>(mut peers: Peers<S>, worker: &Arc<Worker>) {
    let variant = worker.ledger.lock().spawning;
    let mut spawned = JoinSet::new();
    // Do not await the spawned tasks beside `next`. Their ends would wake the loop, and so hide a
    // wake-up that the library has missed.
    while let Some(change) = worker.on_time("next()", peers.next(), || false).await {
        if variant == Some(Variant::CallsFinished) {
            peers.finished();
        }
        while let Some(joined) = spawned.try_join_next() {
            propagate_panic(joined);
        }
        let Some(lease) = change.lease() else { continue };
        worker.note(format_args!("spawns jobs on {lease} with token {}", lease.token()));
        for task in (0..TASKS).filter(|&task| lease.owns(task)) {
            spawned.spawn(serve(task, lease.clone(), Arc::clone(worker)));
        }
    }
    // A forced stop waits for no job, so the process exits and takes its jobs with it. After a
    // graceful stop, the jobs go on, which exposes a successor that has started too early.
    if worker.ledger.lock().history.pods[worker.owner.pod].is_forced_to_stop {
        return;
    }
    while let Some(joined) = spawned.join_next().await {
        propagate_panic(joined);
    }
}

fn propagate_panic(joined: Result<(), JoinError>) {
    if let Err(error) = joined {
        resume_unwind(error.into_panic());
    }
}

/// Alternates jobs and pauses. The ledger counts both as work.
async fn serve<S>(task: u8, lease: Lease<S>, worker: Arc<Worker>) {
    while lease.is_live() {
        let job = Job::begin(&worker.ledger, task, worker.owner, lease.token());
        if worker.chance_in_storm(worker.release.consumer.long_jobs) {
            long_job(task, &lease, &worker).await;
        } else {
            short_job(&lease, &worker).await;
        }
        // Waiting for clones does not protect a job whose process was suspended.
        if lease.may_finish() {
            job.commit();
        }
        lease.pause(worker.up_to(2 * worker.release.interval)).await;
    }
}

/// Runs a job that ends before the library stops waiting for its lease, and before the drain
/// deadline that held when it began. It runs on even if the drain window closes early.
async fn short_job<S>(lease: &Lease<S>, worker: &Worker) {
    let release = &worker.release;
    let limit = match release.time_to_finish {
        Some(time_to_finish) if release.partitions.is_some() => time_to_finish,
        _ => release.interval / 2,
    };
    let mut longest = limit.min(lease.drain_window().remaining());
    if worker.chance_in_storm(1.0) {
        worker.disturb(longest);
    } else {
        // A long time to finish would allow jobs that delay the recovery.
        longest = longest.min(release.interval / 2);
    }
    worker.time.sleep(worker.up_to(longest)).await;
    if !lease.is_live() {
        let name = match release.partitions {
            Some(_) => "drains beside next() with partitions",
            None => "drains beside next() with pairs",
        };
        worker.ledger.lock().count(name, 1);
    }
}

/// Runs a job that may outlast the library's wait, and so gives up when its drain window closes.
async fn long_job<S>(task: u8, lease: &Lease<S>, worker: &Worker) {
    let duration = worker.up_to(Duration::from_secs(25));
    worker.note(format_args!("task {task} begins a job of {duration:.3?}"));
    worker.disturb(duration);
    or(worker.closed(lease.drain_window()), worker.time.sleep(duration)).await;
}
