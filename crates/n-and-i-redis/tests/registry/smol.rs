//! Connecting outside Tokio.
#![cfg(feature = "smol")]

use std::thread;

use futures_lite::future::block_on;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Log, RedisServer, Sentinel, eventually};

#[test]
fn connect_skips_a_frozen_sentinel() {
    let server = RedisServer::start();
    let [frozen, live] = [(); 2].map(|()| Sentinel::watching(server.port(), ""));
    frozen.suspend();
    block_on(RedisRegistry::connect(Sentinel::url_of(&[&frozen, &live]))).unwrap();
    assert!(server.calls("eval") > 0);
}

#[test]
fn connect_waits_for_a_server_that_is_down() {
    let (mut server, log) = (RedisServer::start(), Log::default());
    let url = server.url();
    server.kill();
    thread::scope(|scope| {
        let connecting = scope.spawn(|| {
            let _logging = tracing::subscriber::set_default(log.clone());
            block_on(RedisRegistry::connect(url))
        });
        eventually("it waits", || log.find("waiting for Redis"));
        server.restart();
        connecting.join().unwrap().unwrap();
    });
}
