//! Placement through Redis, in a group that starts with a worker of the last release.

use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, check_placement};
use n_and_i_tokio::discover;

use crate::previous::Previous;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long run in real time"]
async fn partitions_are_reassigned_on_uneven_load_a_drain_or_a_worker_failure() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let previous = Previous::connect(&server).await;
    let join = |index, config| match index {
        0 => discover(previous.clone(), config).unwrap(),
        _ => discover(registry.clone(), config).unwrap(),
    };
    check_placement(join, || server.command(&["FLUSHALL"]));
}
