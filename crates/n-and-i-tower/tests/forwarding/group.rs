//! A group with one partition, so that a test decides who owns every key.

use std::time::Duration;

use http::request::Parts;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use n_and_i::{BoxError, Config, Handle, Key, Partitions, Peers, Registry, Shards, WorkerId};
use n_and_i_test_support::eventually_async;
use n_and_i_tokio::{TestRegistry, Tokio, discover_on};
use n_and_i_tower::ForwardLayer;
use tokio::time::{Instant, sleep};

pub(crate) const MARKER: &str = "n-and-i-forwarded";
pub(crate) const RECIPIENT: &str = "n-and-i-recipient";

/// The state of the partition is its worker's address.
pub(crate) type Worker = Shards<String>;

pub(crate) struct Group {
    registry: TestRegistry,
}

impl Group {
    /// Creates an empty group on Tokio's clock.
    pub(crate) fn new() -> Self {
        Self { registry: TestRegistry::new() }
    }

    /// Returns an owner with this address, and the layer of a worker that never owns anything.
    pub(crate) async fn with_owner(address: &str) -> (Worker, ForwardLayer) {
        let group = Self::new();
        (group.owner(address).await, layer(&group.bystander()))
    }

    pub(crate) fn join(&self, address: &str) -> Worker {
        self.join_with_partitions(address, 1)
    }

    pub(crate) fn join_with_partitions(&self, address: &str, count: i32) -> Worker {
        run(self.discover(address, count), address)
    }

    /// Joins, and leaves it to the caller to run the partitions.
    pub(crate) fn discover(&self, address: &str, partitions: i32) -> Peers<Partitions> {
        self.registry.discover(config(address, partitions)).unwrap()
    }

    /// Starts a worker that moves the `old` group to this group's registry.
    pub(crate) fn join_moved_from(&self, old: &Self, address: &str) -> Worker {
        let registry = self.registry.memory().moved_from(old.registry.memory());
        run(discover_on(Tokio::with_tokio_clock(), registry, config(address, 1)).unwrap(), address)
    }

    /// Joins, and waits for the partition.
    pub(crate) async fn owner(&self, address: &str) -> Worker {
        let worker = self.join(address);
        until_owner_of_first_partition(worker.handle()).await;
        worker
    }

    /// Joins as a drained worker.
    pub(crate) fn bystander(&self) -> Worker {
        let worker = self.join("bystander.invalid:1");
        worker.handle().force_drain().unwrap();
        worker
    }
}

fn config(address: &str, partitions: i32) -> Config<Partitions> {
    let config = Config::new("test", Duration::from_secs(1)).unwrap();
    let config = config.with_partitions(partitions).unwrap();
    if address.is_empty() { config } else { config.with_address(address).unwrap() }
}

fn run(peers: Peers<Partitions>, address: &str) -> Worker {
    let worker = Worker::new(peers.handle());
    let (shards, address) = (worker.clone(), address.to_owned());
    tokio::spawn(peers.run_each(async move |partition| {
        shards.serve(&partition, address, async |_| Ok::<_, BoxError>(())).await
    }));
    worker
}

/// Polls at a fixed period, because tests measure how long this takes. The pauses of
/// `eventually_async` depend on real time.
pub(crate) async fn until_owner_of_first_partition(worker: &Handle) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !worker.status().partitions.contains(&0) {
        assert!(Instant::now() < deadline, "the worker does not get the partition");
        sleep(Duration::from_millis(10)).await;
    }
}

/// Returns a worker's id as replicas write and parse it, including those of the last release.
pub(crate) async fn id_of(worker: &Handle) -> String {
    let id = eventually_async("the worker has started", || worker.worker_id()).await;
    let digits = id.to_string();
    let number = u128::from_str_radix(&digits, 16).unwrap();
    assert_eq!((WorkerId::from_u128(number), format!("{number:032x}")), (id, digits.clone()));
    digits
}

/// Moves the partition from its owner to a drained worker.
pub(crate) async fn hand_over(from: &Worker, to: &Worker) {
    to.handle().resume();
    from.handle().force_drain().unwrap();
    until_owner_of_first_partition(to.handle()).await;
}

/// Stops a worker without a hand-off, so that lookups name it until its lease has expired.
pub(crate) fn crash(worker: &Worker) {
    worker.handle().stop();
    worker.handle().stop();
}

pub(crate) fn layer(worker: &Worker) -> ForwardLayer {
    ForwardLayer::new(worker.clone(), key_of)
}

/// A key that maps to no partition, which the built-in keys never do.
pub(crate) struct OutOfRange;

impl Key for OutOfRange {
    fn partition_among(&self, _: i32) -> i32 {
        -1
    }
}

pub(crate) fn key_of(request: &Parts) -> Option<String> {
    Some(request.uri.path().to_owned()).filter(|path| path != "/health")
}

pub(crate) async fn status_and_text<B>(response: Response<B>) -> (StatusCode, String)
where
    B: http_body::Body<Error: std::fmt::Debug>,
{
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.into()).unwrap())
}
