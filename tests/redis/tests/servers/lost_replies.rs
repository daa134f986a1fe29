//! A request whose reply was lost may have been executed, so the registry must not send it again.

use std::future::ready;
use std::sync::{Arc, Mutex};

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
