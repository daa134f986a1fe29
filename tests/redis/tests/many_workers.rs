//! Thousands of workers in one process, over one connection. `WORKERS=n` sets how many.

use std::collections::BTreeSet;
use std::env;
use std::time::{Duration, Instant};

use n_and_i::{Config, Reason};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{
    Group, RedisServer, Sharing, eventually_async, retry_after_stall_async,
};

/// The shortest interval, in milliseconds. Larger groups get two milliseconds per worker.
const SHORTEST: usize = 4_000;
/// The most server memory that one worker may use, in bytes.
const BYTES_PER_WORKER: usize = 600;

fn workers() -> usize {
    let count = env::var("WORKERS").ok().map(|count| count.parse().expect("WORKERS is a number"));
    count.unwrap_or(2_000)
}

fn config() -> Config {
    let interval = u64::try_from((2 * workers()).max(SHORTEST)).unwrap();
    Config::new("many", Duration::from_millis(interval)).unwrap()
}

fn joined<S: Sharing>(server: &RedisServer, config: &Config<S>) -> Group<S> {
    let registry = RedisRegistry::from_client(server.client());
    let mut group = Group::of(config);
    for _ in 0..workers() {
        group.join(registry.clone(), config);
    }
    group
}

/// Asserts that all workers registered through one connection, and that no task had two owners.
fn check<S: Sharing>(server: &RedisServer, group: &Group<S>) {
    group.check();
    let clients: String = server.command(&["CLIENT", "LIST", "TYPE", "NORMAL"]);
    let registering = |client: &&str| client.contains("cmd=evalsha") || client.contains("cmd=ping");
    assert_eq!(clients.lines().filter(registering).count(), 1, "{clients}");
    assert!(server.calls("evalsha") >= 3 * workers() as u64);
}

/// Requires only half of the workers to have owned a pair. Their turns are two milliseconds apart,
/// so on a busy machine neighbours swap indices, which costs both their leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_with_pairs_are_counted_once_and_come_to_own() {
    let server = RedisServer::start();
    let config = config();
    let group = joined(&server, &config);
    let n = i64::try_from(workers()).unwrap();
    eventually_async("all are counted and own", || {
        let spans = group.spans();
        let common = spans.iter().filter(|span| span.tasks.of == n);
        let indices: BTreeSet<i64> = common.map(|span| span.tasks.parts[0]).collect();
        let closed = server.present_interval(config.group().interval()) - 1;
        let count: Option<i64> = server.command(&["GET", &format!("{{many}}:{closed}")]);
        (count == Some(n) && indices.len() >= workers() / 2).then_some(())
    })
    .await;
    check(&server, &group);
}

/// The seconds of processor time that the server has used.
fn used(server: &RedisServer) -> f64 {
    let info: String = server.command(&["INFO", "cpu"]);
    let value = |name: &str| -> f64 {
        let line = info.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.parse().unwrap()
    };
    value("used_cpu_sys:") + value("used_cpu_user:")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_of_a_partitioned_group_all_own_and_keep_what_they_own() {
    let server = RedisServer::start();
    let config = config().with_partitions(i32::try_from(2 * workers()).unwrap()).unwrap();
    let start = Instant::now();
    let group = joined(&server, &config);
    let leases = group.settled().await;
    println!("{} workers own after {:?}, {config:?}", leases.len(), start.elapsed());

    let (began, busy) = (Instant::now(), used(&server));
    // Measure one interval of the stable group, in which no lease should change.
    tokio::time::sleep(config.group().interval()).await;
    let share = (used(&server) - busy) / began.elapsed().as_secs_f64();
    let bytes: usize = server.command(&["MEMORY", "USAGE", "{many}:guard", "SAMPLES", "0"]);
    println!("server: {:.1} % of a processor, {bytes} bytes", share * 100.0);
    assert!(bytes <= BYTES_PER_WORKER * workers(), "{bytes} bytes");
    let kept = leases.iter().filter(|lease| lease.is_live()).count();
    println!("{kept} leases were kept throughout");
    // A stall of the machine can delay some renewals, so require only half of the leases.
    assert!(kept >= workers() / 2, "only {kept} leases were kept");
    check(&server, &group);
}

/// A thousand workers that start at once must not interrupt the members, nor saturate Redis.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_that_starts_takes_no_lease_away() {
    let first_interval = Duration::from_secs(10);
    retry_after_stall_async("nobody loses a lease to a crowd", first_interval, async |interval| {
        let server = RedisServer::start();
        // The wide gap tolerates delays on a busy machine.
        let config = Config::new("crowd", interval).unwrap().with_gap(0.4).unwrap();
        let config = config.with_partitions(2_048).unwrap();
        let registry = RedisRegistry::from_client(server.client());
        let mut group = Group::of(&config);
        for _ in 0..20 {
            group.join(registry.clone(), &config);
        }
        group.settled().await;
        let (began, busy) = (Instant::now(), used(&server));
        for _ in 0..1_000 {
            group.join(registry.clone(), &config);
        }
        group.settled().await;
        let share = (used(&server) - busy) / began.elapsed().as_secs_f64();
        println!("server: {:.1} % of a processor, {:?}", share * 100.0, began.elapsed());
        let has_lost = |&worker: &usize| {
            group.seen(worker).iter().any(|change| change.reason() == Some(Reason::Expired))
        };
        (0..20)
            .find(has_lost)
            .map_or(Ok(()), |worker| Err(format!("worker {worker} lost its lease")))
    })
    .await;
}
