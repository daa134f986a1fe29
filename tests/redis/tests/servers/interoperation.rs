//! Tests a group that includes a worker of another implementation, which uses only the plain
//! counters. Also checks which keys a group leaves behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use n_and_i::Config;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, eventually_async, quick_pairs};

const INTERVAL: u64 = 400;

/// A worker of another implementation: it asks the server for the time, counts itself with
/// INCR and sets an expiry, all with plain commands, in the middle of every interval.
struct Foreign {
    stop: Arc<AtomicBool>,
    thread: Option<thread::JoinHandle<()>>,
}

impl Foreign {
    /// `every_time`: sets the expiry after every INCR, not only after the one that made the key.
    fn start(client: &redis::Client, tag: &'static str, every_time: bool) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let mut connection = client.get_connection().unwrap();
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let mut last = 0;
            while !stopped.load(Ordering::Relaxed) {
                let (seconds, micros): (u64, u64) =
                    redis::cmd("TIME").query(&mut connection).unwrap();
                let now = seconds * 1000 + micros / 1000;
                if now / INTERVAL > last && now % INTERVAL >= INTERVAL / 2 {
                    last = now / INTERVAL;
                    let key = format!("{tag}{last}");
                    let count: u64 = redis::cmd("INCR").arg(&key).query(&mut connection).unwrap();
                    if every_time || count == 1 {
                        let mut expire = redis::cmd("PEXPIRE");
                        expire.arg(&key).arg(3 * INTERVAL).exec(&mut connection).unwrap();
                    }
                }
                thread::sleep(Duration::from_millis(2));
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Foreign {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // Ignore a panic of the thread: the test already fails because its registrations are
            // missing.
            let _ = thread.join();
        }
    }
}

async fn counts_a_foreign_worker(every_time: bool) {
    let server = RedisServer::start();
    let config = Config::new("mixed", Duration::from_millis(INTERVAL)).unwrap();
    let config = config.with_prefix("p:").unwrap().with_gap(0.4).unwrap();
    let registry = RedisRegistry::from_client(server.client());
    let mut group = Group::new();
    let first = group.join(registry.clone(), &config);
    let second = group.join(registry, &config);
    group.settled().await;

    let foreign = Foreign::start(&server.client(), "p:{mixed}:", every_time);
    let thirds = || {
        let leases = [group.lease(first)?, group.lease(second)?];
        (leases[0].n() == 3 && leases[1].n() == 3).then_some(leases)
    };
    // Both own a third; the third that is left is the foreign worker's.
    let leases = eventually_async("both own a third", thirds).await;
    assert_ne!(leases[0].i(), leases[1].i());
    eventually_async("a few counters exist, and all expire", || {
        expiring_counters(&server).filter(|count| (2..=4).contains(count))
    })
    .await;

    drop(foreign);
    group.settled().await;
    group.check();
}

/// Checks the values of the group's counters, and returns how many counters there are. Returns
/// `None` if one has no time to live, as between the foreign worker's two commands.
fn expiring_counters(server: &RedisServer) -> Option<usize> {
    let keys: Vec<String> = server.command(&["KEYS", "*"]);
    let mut counters = 0;
    let is_counter = |key: &&String| {
        let name = key.strip_prefix("p:{mixed}:").expect("a key of the group");
        name.parse::<u64>().is_ok()
    };
    for key in keys.iter().filter(is_counter) {
        let value: Option<u64> = server.command(&["GET", key]);
        let left: i64 = server.command(&["PTTL", key]);
        assert!(value.is_none() || (1..=3).contains(&value.unwrap()), "{key}: {value:?}");
        assert!(left <= 3 * 400, "{key}: {left} ms");
        if left < 0 {
            return None;
        }
        let encoding: Option<String> = server.command(&["OBJECT", "ENCODING", key]);
        assert!(encoding.is_none_or(|encoding| encoding == "int"), "{key}");
        counters += 1;
    }
    Some(counters)
}

#[tokio::test]
async fn a_worker_of_another_library_can_join_if_it_sets_each_counters_ttl_once() {
    let every_time = false;
    counts_a_foreign_worker(every_time).await;
}

#[tokio::test]
async fn a_worker_of_another_library_can_join_if_it_sets_the_ttl_on_every_increment() {
    let every_time = true;
    counts_a_foreign_worker(every_time).await;
}

#[tokio::test]
async fn the_keys_expire_when_the_group_is_gone() {
    let server = RedisServer::start();
    let config = quick_pairs("gone");
    let mut group = Group::new();
    let worker = group.join(RedisRegistry::from_client(server.client()), &config);
    group.settled().await;
    group.leave(worker).await;
    let gone = || (server.command::<u64>(&["DBSIZE"]) == 0).then_some(());
    eventually_async("all keys expire", gone).await;
}
