//! A generated service with state in memory. It checks that stale state never answers and is never
//! saved, that no save starts under another owner, and that a successful `serve` has saved every
//! acknowledged write.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_lite::future::or;
use futures_util::future::{join_all, try_join, try_join_all};
use n_and_i::{BoxError, Partition, Partitions, Peers, Shard, ShardError, Shards};
use n_and_i_tokio::tasks::spawned;

use super::TASKS;
use super::ledger::Job;
use super::profile::Loop;
use super::task::Worker;

/// How many requests a worker handles at once.
const HANDLERS: usize = 2;

struct State {
    loaded_at: Duration,
    /// The partition's generation when the state was loaded. A save under a later generation is a
    /// late save: the lease had expired, and the partition has come back to this worker.
    generation: i64,
    /// The latest write of each task that this state has acknowledged. It is shared, so that the
    /// check for lost writes can read it after the state is gone.
    written: Arc<Mutex<BTreeMap<u8, u64>>>,
}

/// What a worker's handlers and partition tasks share.
struct Service {
    worker: Arc<Worker>,
    shards: Shards<State>,
    /// The shard and the task of a handler that hangs until its shard expires. It writes at the
    /// worst moments, such as just after a save has taken its snapshot.
    hung: Mutex<Option<(Shard<State>, u8)>>,
    /// By partition, the generation of the state that has accepted the latest write.
    latest_writers: Mutex<BTreeMap<i32, i64>>,
}

impl Service {
    fn wake_hung_handler(&self) {
        let hung = self.hung.lock().unwrap().take();
        let hung = hung
            .filter(|(shard, task)| self.worker.chance_in_storm(1.0) && write(shard, *task, self));
        *self.hung.lock().unwrap() = hung;
    }
}

pub(super) async fn host(peers: Peers<Partitions>, worker: Arc<Worker>) -> Result<(), BoxError> {
    let mut shards = Shards::new(peers.handle());
    if worker.random().chance(0.5) {
        shards = shards.with_save_interval(worker.up_to(4 * worker.release.interval));
    }
    if worker.random().chance(0.3) {
        shards = shards.with_save_timeout(Duration::from_secs(1));
    }
    let service = Arc::new(Service {
        worker: Arc::clone(&worker),
        shards,
        hung: Mutex::default(),
        latest_writers: Mutex::default(),
    });
    let handlers = async {
        join_all((0..HANDLERS).map(|_| handle_requests(&service))).await;
        pending().await
    };
    let own = Arc::clone(&service);
    let work = move |partition| serve_partition(partition, own);
    // The handlers come first, so that they run before the partition tasks when a frozen process
    // thaws.
    if worker.release.consumer.main_loop == Loop::Spawned {
        or(handlers, peers.run_each(spawned(work))).await
    } else {
        or(handlers, peers.run_each(work)).await
    }
}

async fn serve_partition(partition: Partition, service: Arc<Service>) -> Result<(), BoxError> {
    let Service { worker, shards, .. } = &*service;
    let tasks: Vec<_> = (0..TASKS).filter(|&task| partition.owns(task)).collect();
    call_storage(worker).await?;
    let loaded_at = worker.ledger.lock().history.now();
    let state = State { loaded_at, generation: partition.generation(), written: Arc::default() };
    let written = Arc::clone(&state.written);
    if worker.chance_in_storm(0.3) {
        // Wait between loading the state and serving it. Another worker may own the partition
        // meanwhile, which makes the state stale.
        let duration = worker.up_to(12 * worker.release.interval);
        worker.disturb(duration);
        partition.pause(duration).await;
        if !partition.is_live() {
            return Ok(());
        }
    }
    let is_saving = AtomicBool::new(false);
    let serve = async {
        let save = |shard| save(shard, &partition, &is_saving, &service);
        let result = shards.serve(&partition, state, save).await;
        worker.note(format_args!("has served {partition}: {result:?}"));
        worker
            .ledger
            .lock()
            .count(if result.is_ok() { "served states" } else { "unsaved states" }, 1);
        if result.is_ok() {
            for (&task, &write) in written.lock().unwrap().iter() {
                let is_stored = worker.ledger.lock().writes(task).stored >= write;
                worker.check(is_stored, &format!("lost write: task {task}"));
            }
        }
        result
    };
    // Run ordinary jobs beside `serve`, so that the ledger sees the tasks being served. A job that
    // fails cancels `serve`, which tests that path too.
    let jobs = tasks.iter().map(|&task| worker.serve_while_live(task, &partition));
    let jobs = async { try_join_all(jobs).await.map_err(BoxError::from) };
    try_join(serve, jobs).await.map(drop)
}

async fn save(
    shard: Shard<State>,
    partition: &Partition,
    is_saving: &AtomicBool,
    service: &Service,
) -> Result<(), BoxError> {
    let worker = &service.worker;
    worker.check(!is_saving.swap(true, Ordering::Relaxed), "two saves overlap");
    let _saving = Saving(is_saving);
    check_right_to_save(&shard, service)?;
    let snapshot = shard.with(|state| state.written.lock().unwrap().clone())?;
    service.wake_hung_handler();
    // Fail the final save if the lease has expired, because an outage of the registry often takes
    // the storage with it. The state can then be saved only after the partition has come back.
    let has_expired = partition.drain_window().remaining() <= worker.release.interval / 4;
    if has_expired && worker.chance_in_storm(1.0) {
        worker.expect_backoff();
        return Err("the storage is away with the registry".into());
    }
    call_storage(worker).await?;
    for (task, write) in snapshot {
        let mut ledger = worker.ledger.lock();
        let writes = ledger.writes(task);
        writes.stored = writes.stored.max(write);
    }
    Ok(())
}

/// Checks that the save is exclusive, and that no other state has superseded the one that it
/// writes.
fn check_right_to_save(shard: &Shard<State>, service: &Service) -> Result<(), ShardError> {
    let worker = &service.worker;
    let tasks: Vec<u8> = (0..TASKS).filter(|task| shard.owns(task)).collect();
    for &task in &tasks {
        // The ledger checks each job against the other workers' jobs and tokens.
        drop(Job::begin(&worker.ledger, task, worker.owner, shard.token()));
    }
    let (loaded_at, generation) = shard.with(|state| (state.loaded_at, state.generation))?;
    for task in tasks {
        let is_fresh = worker.ledger.lock().has_one_owner_since(task, loaded_at);
        worker.check(is_fresh, &format!("stale state is saved for task {task}"));
    }
    let latest_writer = service.latest_writers.lock().unwrap().get(&shard.partition()).copied();
    worker.check(latest_writer <= Some(generation), "a save overwrites this worker's later state");
    if generation != shard.generation() {
        worker.note(format_args!("saves partition {} late", shard.partition()));
        worker.ledger.lock().count("late saves", 1);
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

async fn handle_requests(service: &Service) {
    let Service { worker, shards, .. } = service;
    loop {
        worker.time.sleep(worker.up_to(2 * worker.release.interval)).await;
        service.wake_hung_handler();
        let task = u8::try_from(worker.random().index(TASKS.into())).expect("less than TASKS");
        match shards.local(&task).await {
            // Work under the shard only in storms. After a storm, that work could hide that the
            // consumer fails to serve a task.
            Ok(shard) if worker.chance_in_storm(0.2) => {
                worker.disturb(Duration::from_secs(15));
                *service.hung.lock().unwrap() = Some((shard, task));
            }
            Ok(shard) if worker.chance_in_storm(1.0) => handle(&shard, task, service).await,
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
async fn handle(shard: &Shard<State>, task: u8, service: &Service) {
    let worker = &service.worker;
    let token = shard.token();
    let longest = worker.random().pick(&[1, 1, 5, 25]);
    let duration = worker.up_to(Duration::from_secs(longest));
    worker.disturb(duration);
    write(shard, task, service);
    if worker.random().chance(0.3) {
        or(shard.revoked(), worker.time.sleep(duration)).await;
    } else {
        worker.time.sleep(duration).await;
    }
    write(shard, task, service);
    worker.check(shard.token() == token, "a guard's token has changed");
}

/// Returns false if the guard has expired.
fn write(shard: &Shard<State>, task: u8, service: &Service) -> bool {
    let worker = &service.worker;
    let is_fresh = shard.with(|state| {
        worker.check(state.generation == shard.generation(), "kept state answers a request");
        service.latest_writers.lock().unwrap().insert(shard.partition(), state.generation);
        let _job = Job::begin(&worker.ledger, task, worker.owner, shard.token());
        let mut ledger = worker.ledger.lock();
        ledger.writes(task).acknowledged += 1;
        state.written.lock().unwrap().insert(task, ledger.writes(task).acknowledged);
        ledger.has_one_owner_since(task, state.loaded_at)
    });
    worker.note(format_args!("writes to task {task}: {is_fresh:?}"));
    worker.ledger.lock().count(if is_fresh.is_ok() { "writes" } else { "expired guards" }, 1);
    worker.check(is_fresh != Ok(false), &format!("stale state answers for task {task}"));
    is_fresh.is_ok()
}
