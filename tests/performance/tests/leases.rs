//! Asserts limits on what a partitioned group costs Redis, in figures that do not depend on the
//! machine's speed, such as memory and command counts.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_performance::{Requests, load, run_in_batches_of};
use n_and_i_test_support::RedisServer;

const WORKERS: usize = 10_000;

#[test]
fn the_largest_group_uses_little_memory_and_three_commands_per_renewal() {
    let server = RedisServer::start();
    let mut connection = server.client().get_connection().unwrap();
    // The interval is so long that no lease expires, however slow the machine is.
    let config = Config::new("largest", Duration::from_hours(1)).unwrap();
    let config = config.with_partitions(Config::MAX_PARTITIONS).unwrap();
    let group = config.with_worker_name("feed-reader-6d5f8c9b4-x7k2p/1").unwrap().group().clone();
    load(&group, &mut connection);
    let mut requests = Requests::of(&group, WORKERS, &mut connection);
    let shares = (0..WORKERS).map(|worker| requests.has(worker).len());
    assert!(shares.clone().all(|share| share == 6 || share == 7));
    assert_eq!(shares.sum::<u32>(), 65_536);
    let bytes: u64 = server.command(&["MEMORY", "USAGE", "{largest}:guard", "SAMPLES", "0"]);
    assert!(bytes <= 4_000_000, "{bytes}");

    let commands = ["time", "hmget", "hset", "hget", "hdel", "get"];
    let count = || commands.map(|name| server.calls(name));
    let renewals: Vec<_> = (0..WORKERS).map(|worker| requests.renew(worker)).collect();
    let before = count();
    let answers = run_in_batches_of(100, &renewals, &mut connection);
    let after = count();
    assert!(answers.iter().all(|answer| answer.starts_with("same ")), "{:?}", answers[0]);
    let each = WORKERS as u64;
    let ran: Vec<u64> = after.iter().zip(before).map(|(after, before)| after - before).collect();
    // The GET is for the record of the primary.
    assert_eq!(ran, [each, each, each, 0, 0, each]);
}
