//! How the allocations of `run_tasks` grow with its partitions, reloads and failures.
//!
//! `cargo test -p n-and-i --test allocations tasks:: -- --nocapture` prints these figures:
//!
//! | operation | small worker | large worker |
//! |---|---|---|
//! | each further concurrent `reload`, with 8 or 512 partitions | 245 bytes | 245 bytes |
//! | `reload_key`, with 8 or 512 partitions | 1,836 bytes | 1,836 bytes |
//! | a minute of the driver, with 400 or 4,000 failing tasks | 1,100 allocations | 1,300 |

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use allocation_counter::measure;
use futures_lite::future::{block_on, or, poll_once};
use n_and_i::{Config, Handle, Reloader, TaskSource};
use n_and_i_test_support::manual::{Driver, INTERVAL, Time};
use smol::lock::Mutex;

use crate::{registry, settled};

/// A worker, alone in its group, whose tasks all fail at once.
struct Worker {
    driver: Driver,
    handle: Handle,
    run: Pin<Box<dyn Future<Output = Result<(), &'static str>>>>,
    reloader: Reloader<u32>,
    /// Loads hang while a test holds this lock.
    database: Arc<Mutex<()>>,
}

impl Worker {
    /// Starts a worker, and waits for its first load.
    fn start(partitions: i32, tasks: u32) -> Self {
        let time = Time::default();
        let config = Config::new("tasks", INTERVAL).unwrap().with_partitions(partitions).unwrap();
        let (peers, driver, _) = settled(&registry(&time).0, &time, &config);
        let database = Arc::new(Mutex::new(()));
        let connection = Arc::clone(&database);
        let source = TaskSource::new(async move |_| {
            drop(connection.lock().await);
            Ok::<_, Infallible>((0..tasks).map(|key| (key, ())))
        });
        let reloader = source.reloader();
        let handle = peers.handle();
        let run = Box::pin(peers.run_tasks(source, async |_| Err("no connection")));
        let mut worker = Self { driver, handle, run, reloader: reloader.clone(), database };
        worker.run_until(reloader.reload()).unwrap();
        worker
    }

    /// Polls the loop, but not the driver, until `future` completes. No time passes.
    fn run_until<T>(&mut self, future: impl Future<Output = T>) -> T {
        block_on(or(async { panic!("the loop ended with {:?}", self.run.as_mut().await) }, future))
    }
}

/// Returns the bytes that are allocated for `calls` reloads, which arrive in separate polls while a
/// load hangs.
fn bytes_for_reloads(partitions: i32, calls: usize) -> u64 {
    let mut worker = Worker::start(partitions, 0);
    let reloader = worker.reloader.clone();
    let outage = worker.database.try_lock_arc().unwrap();
    let allocated = measure(|| {
        let mut reloads: Vec<_> = (0..calls).map(|_| Box::pin(reloader.reload())).collect();
        for reload in &mut reloads {
            assert_eq!(worker.run_until(poll_once(reload)), None);
        }
        drop(outage);
        for reload in reloads {
            worker.run_until(reload).unwrap();
        }
    });
    allocated.bytes_total
}

#[test]
fn memory_per_concurrent_reload_does_not_scale_with_the_partition_count() {
    let [few, many] = [8, 512].map(|partitions| {
        (bytes_for_reloads(partitions, 200) - bytes_for_reloads(partitions, 100)) / 100
    });
    println!("bytes for each further reload: {few} and {many}");
    assert!(many < 2 * few);
}

#[test]
fn reloading_a_key_costs_the_same_with_many_partitions() {
    let [few, many] = [8, 512].map(|partitions| {
        let mut worker = Worker::start(partitions, 0);
        let reloader = worker.reloader.clone();
        measure(|| worker.run_until(reloader.reload_key(&5)).unwrap()).bytes_total
    });
    println!("bytes for reloading a key: {few} and {many}");
    assert_eq!(many, few);
}

#[test]
fn the_driver_does_not_allocate_for_each_failing_task() {
    let [few, many] = [400, 4_000].map(|tasks| {
        let mut worker = Worker::start(4, tasks);
        assert_eq!(worker.handle.status().failing.len(), tasks as usize);
        measure(|| worker.driver.run(6 * INTERVAL)).count_total
    });
    println!("allocations of the driver in a minute: {few} and {many}");
    assert!(many < 2 * few);
}
