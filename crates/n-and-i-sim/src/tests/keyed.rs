//! The real `KeyedState` in every worker of the stack simulation, on one unreliable database.
//!
//! | file | job |
//! |---|---|
//! | `callers.rs` | updates, reads and watches, and the checks that they make progress |
//! | `storage.rs` | the faults of loads and saves |
//! | `database.rs` | the version check, and saves that land late |
//! | `checker.rs` | linearizability |
//! | `overload.rs` | a search of its own, with many keys on a database that can be overloaded |
//!
//! The keys are the simulation's tasks.

mod callers;
mod checker;
mod database;
mod overload;
mod search;
mod storage;

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_lite::future::or;
use futures_util::future::{try_join, try_join_all};
use n_and_i::{BoxError, KeyedState, Partition, Partitions, Peers};
use n_and_i_tokio::tasks::spawned;

use super::TASKS;
use super::profile::Loop;
use super::task::Worker;
use crate::random::Random;
use crate::{Fault, Faults};
pub(super) use database::SharedDatabase;
use storage::Connection;

/// How long the callers outlive the partitions, so that they see how their last calls end.
const LINGER: Duration = Duration::from_millis(500);

/// A deliberate mistake, which the checks must catch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Defect {
    /// A caller that is tired of waiting for the save acknowledges its update.
    AcknowledgesBeforeSave,
    /// An update is acknowledged if its save is confirmed, even after the lease has ended.
    IgnoresLease,
    /// The database stores every save.
    NoVersionCheck,
}

/// What a worker's callers and partition tasks share.
struct Service {
    worker: Arc<Worker>,
    state: KeyedState<Connection>,
    database: SharedDatabase,
    storage_timeout: Duration,
    /// The partition of each key, for as long as its task runs.
    partitions: Mutex<[Weak<Partition>; TASKS as usize]>,
}

impl Service {
    fn partition_of(&self, key: u8) -> Weak<Partition> {
        Weak::clone(&self.partitions.lock().unwrap()[usize::from(key)])
    }
}

/// Returns the usual faults of the stack simulation, or only frequent ones that take a lease away
/// in the middle of a save. The usual ones rarely do.
pub(super) fn faults(random: &mut Random) -> Faults {
    if random.chance(0.5) {
        return super::faults(random);
    }
    let second = random.pick(&[Fault::Crash, Fault::BlackHole, Fault::Refusal, Fault::ShortStall]);
    Faults::none().with(Fault::LongStall, 0.6).with(second, 0.2)
}

/// Runs a worker's partitions and callers until it stops.
pub(super) async fn host(
    peers: Peers<Partitions>,
    worker: Arc<Worker>,
    database: SharedDatabase,
) -> Result<(), BoxError> {
    let timeout = Duration::from_secs(worker.random().pick(&[1, 5, 10, 30]));
    let idle_timeout =
        Duration::from_millis(worker.random().pick(&[1, 5_000, 20_000, 600_000, 600_000]));
    let capacity = worker.random().pick(&[1, 4, 1_000, 1_000]);
    let shares_loads = worker.random().chance(0.5);
    let connection = Connection {
        worker: Arc::clone(&worker),
        database: database.clone(),
        timeout,
        shares_loads,
    };
    let mut state = KeyedState::new(peers.handle(), connection)
        .with_storage_timeout(timeout)
        .with_idle_timeout(idle_timeout)
        .with_capacity(capacity);
    // Leave half of the workers at the usual age, which is too long to reach. A reload repairs an
    // outdated value, and so can hide a wrong answer from the checker.
    if worker.random().chance(0.5) {
        state = state.with_reload_age(Duration::from_secs(worker.random().pick(&[2, 5])));
    }
    let service = Arc::new(Service {
        worker: Arc::clone(&worker),
        state,
        database,
        storage_timeout: timeout,
        partitions: Mutex::default(),
    });

    let shared = Arc::clone(&service);
    let work = move |partition| serve_partition(partition, shared);
    let partitions = async {
        let result = if worker.release.consumer.main_loop == Loop::Spawned {
            peers.run_each(spawned(work)).await
        } else {
            peers.run_each(work).await
        };
        worker.time.sleep(LINGER).await;
        result
    };
    let callers = async {
        callers::call(&service).await;
        unreachable!("the callers never end")
    };
    // Try both orders. When a frozen process thaws, the order decides whether the callers run
    // before the partition tasks have seen their leases end.
    if worker.random().chance(0.5) {
        or(callers, partitions).await
    } else {
        or(partitions, callers).await
    }
}

async fn serve_partition(partition: Partition, service: Arc<Service>) -> Result<(), BoxError> {
    let Service { worker, state, .. } = &*service;
    let keys: Vec<_> = (0..TASKS).filter(|&key| partition.owns(key)).collect();
    // Give the callers their own clone. A `Partition` remembers that `is_live` has returned false,
    // so their checks would otherwise change what the task sees.
    let for_callers = Arc::new(partition.clone());
    for &key in &keys {
        service.partitions.lock().unwrap()[usize::from(key)] = Arc::downgrade(&for_callers);
    }
    let serve = async { state.serve(&partition).await.map_err(BoxError::from) };
    // Run ordinary jobs beside `serve`, so that the ledger sees the tasks being served. A job that
    // fails cancels `serve`, which tests that path too.
    let jobs = keys.iter().map(|&task| worker.serve_while_live(task, &partition));
    let jobs = async { try_join_all(jobs).await.map_err(BoxError::from) };
    try_join(serve, jobs).await.map(drop)
}
