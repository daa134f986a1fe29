//! Owner lookups through Redis, in a group that includes a worker of release 601fc46.

use std::time::Duration;

use n_and_i::partitions::{Answer, Request, Says, ViewReply, ViewRequest};
use n_and_i::scripts::{self, Call};
use n_and_i::{Group, LeaseStore, RegistrationError, Registry, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, RedisServer, check_redis_switchovers, check_routing};
use n_and_i_tokio::discover;
use n_and_i_tokio::routing::gateway;
use redis::aio::MultiplexedConnection;

/// Runs the released script, which knows nothing of notes and versions.
pub(crate) struct Released(pub(crate) MultiplexedConnection);

impl LeaseStore for Released {
    const KIND: &'static str = "released";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let (call, mut eval) = (Call::lease(group, &request), redis::cmd("EVAL"));
        eval.arg(include_str!("../../../released/scripts/leases.lua"));
        eval.arg(1).arg(&call.key).arg(&call.arguments);
        let reply = eval.query_async::<String>(&mut self.0.clone()).await;
        scripts::parse_lease(&reply.map_err(|error| RegistrationError::Unknown(error.into()))?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_and_a_gateway_find_the_owners() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let connection = server.client().get_multiplexed_async_connection().await.unwrap();
    check_routing(
        |index, config| match index {
            0 => discover(Released(connection.clone()), config).unwrap(),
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
    RedisRegistry::from_client(new.client()).lease(&group, request).await.unwrap();
    for _ in 0..2 {
        assert_ne!(reader.view(&group, ViewRequest::Read).await.unwrap(), ViewReply::NoGroup);
    }
}
