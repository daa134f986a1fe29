//! A generated service with state in memory. It checks that stale state never answers, and that a successful `serve` has
//! saved every acknowledged write.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_lite::future::or;
use futures_util::future::{join_all, try_join, try_join_all};
use n_and_i::{BoxError, Partition, Partitions, Peers, Shard, ShardError, Shards};
use n_and_i_tokio::spawned;

use super::TASKS;
use super::ledger::Job;
use super::profile::Loop;
use super::task::Worker;

/// How many requests a worker handles at once.
const HANDLERS: usize = 2;

/// The latest write of each task that was acknowledged before the load, or by this state.
struct State {
    known: BTreeMap<u8, u64>,
    /// The latest write of each task that this state has acknowledged. It outlives the state.
    written: Arc<Mutex<BTreeMap<u8, u64>>>,
}

pub(super) async fn host(peers: Peers<Partitions>, worker: Arc<Worker>) -> Result<(), BoxError> {
    let mut shards = Shards::new(peers.handle());
    if worker.random().chance(0.5) {
        shards = shards.with_save_interval(worker.up_to(4 * worker.release.interval));
    }
    let handlers = async {
        join_all((0..HANDLERS).map(|_| handle_requests(&shards, &worker))).await;
        pending().await
    };
    let (own_shards, own_worker) = (shards.clone(), Arc::clone(&worker));
    let work = move |partition| serve_partition(partition, own_shards, own_worker);
    // The handlers come first, so that they run before the partition tasks when a frozen process thaws.
    if worker.release.consumer.main_loop == Loop::Spawned {
        or(handlers, peers.run_each(spawned(work))).await
    } else {
        or(handlers, peers.run_each(work)).await
    }
}

async fn serve_partition(
    partition: Partition,
    shards: Shards<State>,
    worker: Arc<Worker>,
) -> Result<(), BoxError> {
    let tasks: Vec<_> = (0..TASKS).filter(|&task| partition.owns(task)).collect();
    call_storage(&worker).await?;
    let acknowledged = |&task: &u8| (task, worker.ledger.lock().writes(task).acknowledged);
    let state = State { known: tasks.iter().map(acknowledged).collect(), written: Arc::default() };
    let written = Arc::clone(&state.written);
    if worker.chance_in_storm(0.2) {
        // The partition may be another worker's meanwhile.
        let duration = worker.up_to(4 * worker.release.interval);
        worker.disturb(duration);
        partition.pause(duration).await;
        partition.live().await;
    }
    let is_saving = AtomicBool::new(false);
    let serve = async {
        let result =
            shards.serve(&partition, state, |shard| save(shard, &is_saving, &worker)).await;
        worker.note(format_args!("has served {partition}: {result:?}"));
        worker
            .ledger
            .lock()
            .count(if result.is_ok() { "served states" } else { "unsaved states" }, 1);
        for (&task, &write) in written.lock().unwrap().iter().filter(|_| result.is_ok()) {
            let is_stored = worker.ledger.lock().writes(task).stored >= write;
            worker.check(is_stored, &format!("lost write: task {task}"));
        }
        result
    };
    // These show the ledger that the tasks are served. Their failures cancel `serve`.
    let jobs = tasks.iter().map(|&task| worker.serve_while_live(task, &partition));
    let jobs = async { try_join_all(jobs).await.map_err(BoxError::from) };
    try_join(serve, jobs).await.map(drop)
}

async fn save(
    shard: Shard<State>,
    is_saving: &AtomicBool,
    worker: &Worker,
) -> Result<(), BoxError> {
    worker.check(!is_saving.swap(true, Ordering::Relaxed), "two saves overlap");
    let _saving = Saving(is_saving);
    let snapshot = shard.with(|state| state.written.lock().unwrap().clone())?;
    call_storage(worker).await?;
    for (task, write) in snapshot {
        let mut ledger = worker.ledger.lock();
        let writes = ledger.writes(task);
        writes.stored = writes.stored.max(write);
    }
    Ok(())
}

struct Saving<'a>(&'a AtomicBool);

impl Drop for Saving<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// In a storm, the storage is slow, fails or hangs.
async fn call_storage(worker: &Worker) -> Result<(), BoxError> {
    let hangs = worker.chance_in_storm(worker.release.consumer.long_jobs / 4.0);
    let duration = worker.up_to(Duration::from_millis(if hangs { 25_000 } else { 50 }));
    if hangs {
        worker.disturb(duration);
    }
    worker.time.sleep(duration).await;
    if worker.chance_in_storm(0.05) {
        worker.expect_backoff();
        return Err("the storage is away".into());
    }
    Ok(())
}

async fn handle_requests(shards: &Shards<State>, worker: &Worker) {
    loop {
        worker.time.sleep(worker.up_to(2 * worker.release.interval)).await;
        let task = u8::try_from(worker.random().index(TASKS.into())).expect("less than TASKS");
        match shards.local(&task).await {
            // Only in storms, so that requests do not hide a task that the consumer fails to serve.
            Ok(shard) if worker.chance_in_storm(1.0) => handle(&shard, task, worker).await,
            Ok(_) => worker.ledger.lock().count("calm requests", 1),
            Err(error) => {
                let is_calm = worker.ledger.lock().history.is_recovery_due();
                let is_refusal = matches!(error, ShardError::NotOwner { .. });
                worker.check(is_refusal || !is_calm, &format!("a request fails: {error}"));
            }
        }
    }
}

/// Writes before and after a wait, which is short, hangs, or streams until the revocation.
async fn handle(shard: &Shard<State>, task: u8, worker: &Worker) {
    let (token, longest) = (shard.token(), worker.random().pick(&[1, 1, 5, 25]));
    let duration = worker.up_to(Duration::from_secs(longest));
    worker.disturb(duration);
    write(shard, task, worker);
    if worker.random().chance(0.3) {
        or(shard.revoked(), worker.time.sleep(duration)).await;
    } else {
        worker.time.sleep(duration).await;
    }
    write(shard, task, worker);
    worker.check(shard.token() == token, "a guard's token has changed");
}

fn write(shard: &Shard<State>, task: u8, worker: &Worker) {
    let is_fresh = shard.with(|state| {
        let _job = Job::begin(&worker.ledger, task, worker.owner, shard.token());
        let mut ledger = worker.ledger.lock();
        let is_exempt = ledger.history.may_lose_lease(&worker.release);
        let writes = ledger.writes(task);
        let known = state.known[&task];
        let is_fresh = known == writes.acknowledged || known < writes.exempt || is_exempt;
        writes.acknowledged += 1;
        if is_exempt {
            writes.exempt = writes.acknowledged;
        }
        state.known.insert(task, writes.acknowledged);
        state.written.lock().unwrap().insert(task, writes.acknowledged);
        is_fresh
    });
    worker.note(format_args!("writes to task {task}: {is_fresh:?}"));
    worker.ledger.lock().count(if is_fresh.is_ok() { "writes" } else { "expired guards" }, 1);
    worker.check(is_fresh != Ok(false), &format!("stale state answers for task {task}"));
}
