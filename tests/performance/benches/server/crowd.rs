//! Starts a thousand workers at once, and measures the effect on other clients of Redis.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use n_and_i::Config;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;

const WORKERS: usize = 1_000;
const PARTITIONS: i32 = 4_096;
const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn measure() {
    // A new group gets a higher limit, because its partitions have no owner for a little more than
    // two intervals.
    for (present, limit) in [(10, 2.0), (0, 2.6)] {
        let server = RedisServer::start();
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        // The number of partitions that each worker owns.
        let shares: Arc<Vec<AtomicUsize>> = Arc::new((0..WORKERS).map(|_| 0.into()).collect());
        let start = |workers: Range<usize>| {
            let registry = RedisRegistry::from_client(server.client());
            for worker in workers {
                runtime.spawn(work(registry.clone(), Arc::clone(&shares), worker));
            }
        };
        start(0..present);
        while !is_settled(&shares[..present]) {
            thread::sleep(Duration::from_millis(10));
        }
        let begin = Instant::now();
        start(present..WORKERS);
        let mut connection = server.client().get_connection().expect("the server is there");
        let mut delays = Vec::new();
        while !is_settled(&shares) {
            let asked = Instant::now();
            redis::cmd("INCR").arg("count").exec(&mut connection).expect("it is counted");
            delays.push(asked.elapsed());
            thread::sleep(Duration::from_millis(1));
        }
        let intervals = begin.elapsed().div_duration_f64(INTERVAL);
        delays.sort_unstable();
        let [half, most] = [50, 99].map(|part| delays[delays.len() * part / 100]);
        println!(
            "A group of {present} that grows to {WORKERS} at once has settled after {intervals:.1} intervals (at \
             most {limit}). Meanwhile, half of all `INCR` take less than {half:.1?}, and 99 % less than {most:.1?}."
        );
    }
}

async fn work(registry: RedisRegistry, shares: Arc<Vec<AtomicUsize>>, worker: usize) {
    let config = Config::new("crowd", INTERVAL).expect("a good name");
    let config = config.with_partitions(PARTITIONS).expect("not too many");
    let mut peers = n_and_i_tokio::discover(registry, config).expect("a runtime");
    while let Some(change) = peers.next().await {
        let share = change.lease().map_or(0, |lease| lease.partitions().len());
        shares[worker].store(share, Ordering::Relaxed);
    }
}

/// Whether all partitions have an owner, and no worker has more than it should.
fn is_settled(shares: &[AtomicUsize]) -> bool {
    let all = usize::try_from(PARTITIONS).expect("not negative");
    let owned = || shares.iter().map(|share| share.load(Ordering::Relaxed));
    shares.is_empty()
        || (owned().sum::<usize>() == all && owned().max() == Some(all.div_ceil(shares.len())))
}
