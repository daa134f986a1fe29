//! A request whose reply was lost may have been executed, so the registry must not send it again.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::RegistrationError;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, RedisServer};
use redis::{Cmd, ConnectionLike as _, Pipeline, RedisFuture, Value};

use super::register;

/// A connection that has its result at the first poll. That happens to any connection if the thread
/// is preempted between sending a request and polling for its reply.
#[derive(Clone)]
struct Preempted(Arc<Mutex<redis::Connection>>);

impl redis::aio::ConnectionLike for Preempted {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        Box::pin(async { self.0.lock().unwrap().req_command(command) })
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        _: &'a Pipeline,
        _: usize,
        _: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        unreachable!("a registration needs no pipeline")
    }

    fn get_db(&self) -> i64 {
        0
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_reply_is_never_mistaken_for_a_request_that_was_not_sent() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let client = redis::Client::open(("127.0.0.1", proxy.port())).unwrap();
    let multiplexed = RedisRegistry::from_client(client.clone());
    let preempted = RedisRegistry::from_factory(move || {
        ready(client.get_connection().map(|opened| Preempted(Arc::new(Mutex::new(opened)))))
    });
    for registry in [multiplexed, preempted] {
        // Opens a connection.
        register(&registry).await.unwrap();
        let before = server.calls("incr");
        proxy.lose_replies(1);
        let result = register(&registry).await;
        assert!(matches!(result, Err(RegistrationError::Unknown(_))), "{result:?}");
        assert_eq!(server.calls("incr"), before + 1);
    }
}

/// The registry probes its connection with a `PING`, which is sometimes sent with the request. The
/// tests of shifted replies would hang if the proxy then dropped one of the two replies.
#[test]
fn the_proxy_shifts_a_reply_without_the_pong_before_it() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let client = redis::Client::open(("127.0.0.1", proxy.port())).unwrap();
    let mut connection = client.get_connection().unwrap();
    connection.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let alone: String = redis::cmd("ECHO").arg("ok 1").query(&mut connection).unwrap();
    assert_eq!(alone, "ok 1");

    proxy.shift_replies();
    let mut with_ping = |text: &str| -> [String; 2] {
        redis::pipe().cmd("PING").cmd("ECHO").arg(text).query(&mut connection).unwrap()
    };
    assert_eq!(with_ping("ok 2"), ["PONG", "ok 1"]);
    assert_eq!(with_ping("ok 3"), ["PONG", "ok 2"]);
}
