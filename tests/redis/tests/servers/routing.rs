//! Owner lookups through Redis, in a group that includes a worker of the last release.

use std::time::Duration;

use n_and_i::partitions::{Request, Says, ViewReply, ViewRequest};
use n_and_i::{LeaseStore, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, RedisServer, check_redis_switchovers, check_routing};
use n_and_i_tokio::discover;
use n_and_i_tokio::routing::gateway;

use crate::previous::Previous;

#[tokio::test(flavor = "multi_thread")]
async fn workers_and_a_gateway_find_the_owners() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let previous = Previous::connect(&server).await;
    check_routing(
        |index, config| match index {
            0 => discover(previous.clone(), config).unwrap(),
            _ => discover(registry.clone(), config).unwrap(),
        },
        |config| gateway(registry.clone(), config).unwrap(),
        || server.command(&["FLUSHALL"]),
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "real fault scenario"]
async fn a_gateway_follows_a_switchover() {
    let registry =
        |port| RedisRegistry::from_client(redis::Client::open(("127.0.0.1", port)).unwrap());
    check_redis_switchovers(
        |port, config| discover(registry(port), config).unwrap(),
        |port, config| gateway(registry(port), config).unwrap(),
    );
}

#[tokio::test]
async fn a_reader_that_has_found_its_group_on_a_new_server_stays_there() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let proxy = FaultProxy::start(old.port());
    let reader =
        RedisRegistry::from_client(redis::Client::open(("127.0.0.1", proxy.port())).unwrap());
    crate::register(&reader).await.unwrap();

    proxy.redirect(new.port());
    let group = crate::group("moved", Duration::from_secs(600), Some(4));
    let request = Request::new(WorkerId::from_u128(1), Says::Stays);
    RedisRegistry::from_client(new.client()).execute(&group, request).await.unwrap();
    for _ in 0..2 {
        assert_ne!(
            reader.execute_view(&group, ViewRequest::Read).await.unwrap(),
            ViewReply::NoGroup
        );
    }
}
