//! The counter of failed saves of `Shards`, for the alert `StorageFails`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use n_and_i::{Config, Shards};
use n_and_i_test_support::Server;
use n_and_i_test_support::manual::{Driver, Time};

use crate::numbers::Numbers;

/// The alert fires on more failures than this in ten minutes.
const THRESHOLD: u64 = 10;

/// A worker that saves each partition once a second.
struct Service {
    numbers: Numbers,
    worker: Driver,
    storage: Arc<Storage>,
}

#[derive(Default)]
struct Storage {
    is_down: AtomicBool,
    failures: AtomicU32,
}

impl Storage {
    fn save(&self) -> io::Result<()> {
        if !self.is_down.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.failures.fetch_add(1, Ordering::Relaxed);
        Err(io::Error::other("disk full"))
    }
}

impl Service {
    /// Starts the worker, and waits until it serves its partitions.
    fn start(partitions: i32) -> Self {
        let numbers = Numbers::new();
        let time = Time::default();
        let registry = Server::on(time.clone()).registry();
        let config = Config::partitioned("virtual", partitions).unwrap();
        let (peers, driver) = numbers.during(|| n_and_i::discover(registry, time.clone(), config));
        let shards = Shards::new(peers.handle()).with_save_interval(Duration::from_secs(1));
        let storage = Arc::new(Storage::default());
        let saved_to = Arc::clone(&storage);
        let work = peers.run_each(async move |partition| {
            shards.serve(&partition, (), async move |_| saved_to.save()).await
        });
        let worker = Driver::of(&time, async move {
            futures_util::future::join(driver, work).await.1.unwrap();
        });
        let mut service = Self { numbers, worker, storage };
        service.run(12);
        service
    }

    fn run(&mut self, seconds: u64) {
        self.numbers.during(|| self.worker.run(Duration::from_secs(seconds)));
    }

    fn run_with_outage(&mut self, seconds: u64) {
        self.storage.is_down.store(true, Ordering::Relaxed);
        self.run(seconds);
        self.storage.is_down.store(false, Ordering::Relaxed);
    }

    /// Returns the counter of failed saves. Fails if that series does not exist.
    fn counted_saves(&self) -> u64 {
        self.numbers.all_counts("n_and_i_storage_failures_total")["save"]
    }
}

#[test]
fn failed_saves_are_counted_from_zero_after_a_minute() {
    let mut service = Service::start(1);
    assert_eq!(service.counted_saves(), 0);
    service.run_with_outage(59);
    assert_eq!(service.counted_saves(), 0);
    service.run_with_outage(20);
    assert!(service.counted_saves() > THRESHOLD);
    assert_eq!(service.numbers.counts("n_and_i_state_not_saved_total"), "");
}

#[test]
fn two_short_outages_of_251_partitions_are_not_counted() {
    let mut service = Service::start(251);
    service.run_with_outage(2);
    // If a success did not end the streak, the second outage would be a minute into it.
    service.run(60);
    service.run_with_outage(2);
    assert!(service.storage.failures.load(Ordering::Relaxed) >= 2 * 251);
    assert_eq!(service.counted_saves(), 0);
}
