//! What a rolling update of a large group that balances load costs Redis.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::{Config, Handle, LeaseStore, Partition, Partitions};
use n_and_i_core::partitions::placement::Summary;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;
use tokio::time::{interval, sleep};

const WORKERS: usize = 500;
const PARTITIONS: i32 = 5_000;
const INTERVAL: Duration = Duration::from_secs(5);
/// The time between two replacements.
const PACE: Duration = Duration::from_millis(100);
/// How many new workers run before the first old one stops.
const SURGE: usize = 20;

/// How many partitions are being worked on, and how often work has started.
static RUNNING: AtomicI32 = AtomicI32::new(0);
static STARTS: AtomicI32 = AtomicI32::new(0);

#[tokio::main]
pub(crate) async fn measure() {
    let server = RedisServer::start();
    let mut workers: VecDeque<_> = (0..WORKERS).map(|_| start(&server)).collect();
    sleep(3 * INTERVAL).await;
    settle(&server).await;
    let stable = percent_of_a_core(&server, sleep(2 * INTERVAL)).await;
    STARTS.store(0, Relaxed);
    let rolling = percent_of_a_core(&server, replace_all(&server, &mut workers)).await;
    settle(&server).await;
    println!(
        "{WORKERS} workers that balance {PARTITIONS} partitions take {stable:.1} % of a core. Replacing one every \
         {PACE:?} takes {rolling:.1} % (at most 20), and moves {} partitions.",
        STARTS.load(Relaxed)
    );
}

fn config() -> Config<Partitions> {
    let config = Config::new("rollout", INTERVAL).expect("a good name");
    config.with_partitions(PARTITIONS).expect("not too many").with_load_balancing()
}

/// Starts a worker with its own connection.
fn start(server: &RedisServer) -> Handle {
    let registry = RedisRegistry::from_client(server.client());
    let peers = n_and_i_tokio::discover(registry, config()).expect("a runtime");
    let handle = peers.handle();
    tokio::spawn(peers.run_each(work));
    handle
}

/// Counts work until it returns or is cancelled.
struct Running;

impl Running {
    fn start() -> Self {
        STARTS.fetch_add(1, Relaxed);
        RUNNING.fetch_add(1, Relaxed);
        Self
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Relaxed);
    }
}

async fn work(partition: Partition) -> Result<(), Infallible> {
    let _running = Running::start();
    while partition.is_live() {
        partition.record_load(1 + partition.number() % 5);
        sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}

async fn replace_all(server: &RedisServer, workers: &mut VecDeque<Handle>) {
    let mut ticks = interval(PACE);
    for step in 0..WORKERS + SURGE {
        ticks.tick().await;
        if step < WORKERS {
            workers.push_back(start(server));
        }
        if step >= SURGE {
            workers.pop_front().expect("an old worker").stop();
        }
    }
}

/// Waits until the group follows a plan, and every partition is being worked on.
async fn settle(server: &RedisServer) {
    let registry = RedisRegistry::from_client(server.client());
    for _ in 0..12 {
        sleep(INTERVAL).await;
        let reply = registry.execute_view(config().group(), ViewRequest::Read).await;
        let is_planned =
            matches!(reply, Ok(ViewReply::View(view)) if Summary::of(&view).is_planned);
        if is_planned && RUNNING.load(Relaxed) == PARTITIONS {
            return;
        }
    }
    panic!("the group has not settled on a plan: {RUNNING:?} partitions are running");
}

async fn percent_of_a_core(server: &RedisServer, during: impl Future<Output = ()>) -> f64 {
    let ([before, ..], started) = (crate::used(server), Instant::now());
    during.await;
    100.0 * (crate::used(server)[0] - before) / started.elapsed().as_secs_f64()
}
