//! Hundreds of workers in one process, over one connection. `WORKERS=n` sets how many.

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use n_and_i::Config;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing, eventually_async};

/// The shortest interval, in milliseconds. Larger groups get two milliseconds per worker.
const SHORTEST: usize = 4_000;
/// The most server memory that one worker may use, in bytes.
const BYTES_PER_WORKER: usize = 600;

fn workers() -> usize {
    let count = env::var("WORKERS").ok().map(|count| count.parse().expect("WORKERS is a number"));
    count.unwrap_or(500)
}

fn config() -> Config {
    let interval = u64::try_from((2 * workers()).max(SHORTEST)).unwrap();
    Config::new("many", Duration::from_millis(interval)).unwrap()
}

fn joined<S: Sharing>(server: &RedisServer, config: &Config<S>) -> Group<S> {
    let registry = RedisRegistry::from_client(server.client());
    let mut group = Group::of(config);
    for _ in 0..workers() {
        group.join(S::registry(registry.clone()), config);
    }
    group
}

/// Asserts that all workers registered through one connection, and that no task had two owners.
async fn check<S: Sharing>(server: &RedisServer, group: &Group<S>) {
    group.check();
    let registering = |client: &&str| client.contains("cmd=evalsha") || client.contains("cmd=ping");
    // A request that times out replaces the connection, so there can be two for a moment.
    eventually_async("the workers share one connection", || {
        let clients: String = server.command(&["CLIENT", "LIST", "TYPE", "NORMAL"]);
        (clients.lines().filter(registering).count() == 1).then_some(())
    })
    .await;
}

/// Requires only half of the indices to have had an owner. The workers' turns are milliseconds
/// apart, so on a busy machine neighbours swap indices, which costs both their leases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn with_pairs_the_count_reaches_the_group_size_and_at_least_half_the_indices_get_owners() {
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
    check(&server, &group).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn workers_of_a_partitioned_group_all_get_leases_and_need_little_server_memory() {
    let server = RedisServer::start();
    let config = config().with_partitions(i32::try_from(2 * workers()).unwrap()).unwrap();
    let group = joined(&server, &config);
    group.settled().await;
    let bytes: usize = server.command(&["MEMORY", "USAGE", "{many}:guard", "SAMPLES", "0"]);
    println!("{bytes} bytes");
    assert!(bytes <= BYTES_PER_WORKER * workers());
    check(&server, &group).await;
}
