//! Tests the registry while other threads saturate the CPU. This is a test binary of its own,
//! because the load would disturb other tests.

use std::time::Duration;

use n_and_i::{Config, RegistrationError, Registry, Request, Stamp};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, RedisServer};

/// Under load, a thread can be preempted between sending a request and polling for its reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_lost_reply_is_never_taken_for_a_request_that_was_not_sent() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let url = format!("redis://127.0.0.1:{}", proxy.port());
    let registry = RedisRegistry::from_client(redis::Client::open(url).unwrap());
    let config = Config::new("busy", Duration::from_secs(600)).unwrap();
    let register = || registry.register(Request::new(config.group(), Stamp::from_u128(1), None));
    for _ in 0..4 {
        // The thread spins until the process exits. No other test shares this process.
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop();
            }
        });
    }
    for round in 0..150 {
        // Opens a connection.
        register().await.unwrap();
        let before = server.calls("incr");
        proxy.lose_replies(u32::MAX);
        let result = register().await;
        proxy.lose_replies(0);
        assert!(matches!(result, Err(RegistrationError::Unknown(_))), "{round}: {result:?}");
        assert_eq!(server.calls("incr"), before + 1, "{round}");
    }
}
