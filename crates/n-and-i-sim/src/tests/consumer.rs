//! Generated consumers: the main loop, and how it fans out into tasks.

use std::future::pending;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures_lite::future::or;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use n_and_i::{Lease, Partition, Partitions, Peers, Reason};
use n_and_i_tokio::tasks::spawned;
use tokio::task::JoinSet;

use super::profile::{FanOut, Loop};
use super::task::{InjectedPanic, Outcome, Worker};
use super::{TASKS, catalog, keyed, spawning, state};

/// Runs the consumer of a worker that shares by partitions.
pub(super) async fn by_partition(peers: Peers<Partitions>, worker: Arc<Worker>) {
    let shared = Arc::clone(&worker);
    let work = move |partition| serve_partition(partition, shared);
    let database = worker.ledger.lock().database.clone();
    if let Some(database) = database {
        let outcome = Box::pin(keyed::host(peers, Arc::clone(&worker), database)).await;
        worker.note(format_args!("the loop returns {outcome:?}"));
        return worker.check(worker.is_stopping(), "the loop returned without a stop");
    }
    let outcome = match worker.release.consumer.main_loop {
        Loop::RunTasks => catalog::run_tasks(peers, Arc::clone(&worker)).await,
        Loop::Singleton if worker.release.partitions == Some(1) => {
            worker.ledger.lock().count("singletons", 1);
            peers.run_singleton(work).await
        }
        Loop::RunEach | Loop::Singleton | Loop::Spawned if worker.release.consumer.has_state => {
            Box::pin(state::host(peers, Arc::clone(&worker))).await.map_err(|_| "not saved")
        }
        Loop::RunEach | Loop::Singleton => peers.run_each(work).await,
        Loop::Spawned => peers.run_each(spawned(work)).await,
        Loop::Next | Loop::Stream | Loop::BesideNext | Loop::Run => {
            return by_lease(peers, worker).await;
        }
    };
    worker.note(format_args!("the loop returns {outcome:?}"));
    worker.check(worker.is_stopping(), "the loop returned without a stop");
}

/// Runs a consumer that works on whole leases. A failure ends the worker, and the deployment
/// replaces its process.
pub(super) async fn by_lease<S: 'static>(peers: Peers<S>, worker: Arc<Worker>) {
    let main_loop = async {
        match worker.release.consumer.main_loop {
            Loop::Next => next_loop(peers, &worker).await,
            Loop::Stream => stream_loop(peers, &worker).await,
            Loop::BesideNext => {
                spawning::run(peers, &worker).await;
                Ok(())
            }
            Loop::Run | Loop::RunEach | Loop::Spawned | Loop::RunTasks | Loop::Singleton => {
                peers.run(async |lease| serve_lease(&lease, &worker).await).await
            }
        }
    };
    match AssertUnwindSafe(main_loop).catch_unwind().await {
        Ok(Ok(())) => worker.check(worker.is_stopping(), "the loop ended without a stop"),
        Err(panic) if !panic.is::<InjectedPanic>() => resume_unwind(panic),
        _ => {}
    }
}

async fn next_loop<S>(mut peers: Peers<S>, worker: &Worker) -> Outcome {
    while let Some(change) = worker.on_time("next()", peers.next(), || false).await {
        if worker.random().chance(0.5) {
            peers.finished();
        } else {
            // Without `finished`, the other workers wait for the drain timeout, so expect no
            // progress until then.
            worker.disturb(worker.release.time_to_finish.unwrap_or_default());
        }
        if let Some(lease) = change.lease() {
            serve_until_closed(lease, worker).await?;
        }
    }
    Ok(())
}

async fn stream_loop<S>(mut peers: Peers<S>, worker: &Worker) -> Outcome {
    let mut running = FuturesUnordered::new();
    loop {
        let work = async {
            while running.try_next().await?.is_some() {}
            pending().await
        };
        let change: Outcome<_> = or(work, StreamExt::next(&mut peers).map(Ok)).await;
        let Some(change) = change? else { return Ok(()) };
        if let Some(window) = change.drain_window().cloned() {
            running.push(worker.closed(window).map(Ok).left_future());
        }
        if let Some(lease) = change.lease() {
            running.push(serve_until_closed(lease, worker).right_future());
        }
        if change.reason() == Some(Reason::Stopped) {
            while running.try_next().await?.is_some() {}
        }
    }
}

async fn serve_until_closed<S>(lease: Lease<S>, worker: &Worker) -> Outcome {
    or(worker.closed(lease.drain_window()).map(Ok), serve_lease(&lease, worker)).await
}

async fn serve_lease<S>(lease: &Lease<S>, worker: &Worker) -> Outcome {
    worker.note(format_args!("serves {lease} with token {}", lease.token()));
    let tasks = (0..TASKS).filter(|&task| lease.owns(task));
    join_unordered(tasks.map(|task| worker.serve_while_live(task, lease))).await?;
    worker.ended(lease).await;
    Ok(())
}

async fn serve_partition(partition: Partition, worker: Arc<Worker>) -> Outcome {
    worker.note(format_args!("serves {partition} with token {}", partition.token()));
    let fan_out = worker.release.consumer.fan_out;
    let tasks: Vec<_> = (0..TASKS).filter(|&task| partition.owns(task)).collect();
    if tasks.is_empty() {
        worker.ended(&partition).await;
        return Ok(());
    }
    let refused = Arc::<AtomicBool>::default();
    if fan_out == FanOut::Reference {
        let tasks = tasks.into_iter().map(|task| worker.serve(task, &partition, &refused));
        return try_join_all(tasks).await.map(drop);
    }
    let partition = Arc::new(partition);
    let mut children = Vec::new();
    for task in tasks {
        let handle = if fan_out == FanOut::Arc {
            Arc::clone(&partition)
        } else {
            Arc::new(Partition::clone(&partition))
        };
        let worker = Arc::clone(&worker);
        let refused = Arc::clone(&refused);
        children.push(async move { worker.serve(task, &handle, &refused).await });
    }
    if !worker.release.consumer.spawns_tasks() {
        return join_unordered(children).await;
    }
    worker.ledger.lock().count("spawned", 1);
    let mut children = JoinSet::from_iter(children);
    while let Some(joined) = children.join_next().await {
        joined.unwrap_or_else(|error| resume_unwind(error.into_panic()))?;
    }
    Ok(())
}

async fn join_unordered(tasks: impl IntoIterator<Item: Future<Output = Outcome>>) -> Outcome {
    FuturesUnordered::from_iter(tasks).try_collect().await
}
