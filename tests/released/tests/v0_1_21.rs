//! An adapter that was written for `da407262`, and sends an `Echo`, works with the current code.

// The example of `scripts::Client` in that release.
mod adapter;

use std::time::Duration;

use n_and_i::{Config, Registry, Request, Stamp};
use n_and_i_test_support::{FaultProxy, RedisServer};

use self::adapter::Adapter;

#[tokio::test]
async fn the_adapter_refuses_the_reply_to_another_request_and_reconnects() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let adapter = Adapter::new(redis::Client::open(("127.0.0.1", proxy.port())).unwrap());
    let config = Config::new("echo", Duration::from_secs(3_600)).unwrap();
    let register = || adapter.register(Request::new(config.group(), Stamp::from_u128(1), None));
    register().await.unwrap();

    proxy.shift_replies();
    let error = register().await.unwrap_err().to_string();
    assert!(error.contains("another command's"), "{error}");
    register().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_adapter_shares_a_group_with_ours() {
    crate::v0_1_20::share_groups_with_ours(Adapter::new).await;
}
