//! The example of `scripts::Client` keeps the contract, and recovers from faults that the contract
//! cannot cause.

#[path = "../../../n-and-i/src/scripts/example_adapter.rs"]
mod adapter;

use std::time::Duration;

use n_and_i::{Config, PairStore, RegistrationError, Request, Stamp};
use n_and_i_contract::Contract;
use n_and_i_core_support::damage::reveals;
use n_and_i_test_support::{FaultProxy, Port, RedisServer};
use n_and_i_tokio::Tokio;

use adapter::Adapter;

#[tokio::test]
async fn the_example_passes_every_check() {
    let server = RedisServer::start();
    let connect = async || Adapter::new(server.client());
    let report = Contract::new().check(Tokio::new(), connect).await.unwrap();
    assert_eq!(report.passed.len(), 29);
    assert_eq!(report.skipped, []);
}

#[tokio::test]
async fn the_example_recovers_from_lost_scripts_a_dead_connection_and_a_failover() {
    let old = RedisServer::start();
    let proxy = FaultProxy::start(old.port());
    let adapter = Adapter::new(redis::Client::open(("127.0.0.1", proxy.port())).unwrap());
    let config = Config::new("example", Duration::from_secs(60)).unwrap();
    let register = || adapter.register(Request::new(config.group(), Stamp::from_u128(1), None));
    register().await.unwrap();

    old.command::<()>(&["SCRIPT", "FLUSH"]);
    register().await.unwrap();
    assert_eq!(proxy.connections(), 1);

    proxy.lose_replies(1);
    assert!(matches!(register().await, Err(RegistrationError::Unknown(_))));
    register().await.unwrap();

    proxy.silence();
    tokio::time::timeout(Duration::from_millis(50), register()).await.unwrap_err();
    register().await.unwrap();

    let new = RedisServer::start();
    proxy.redirect(new.port());
    let absent_primary = Port::claim();
    old.command::<()>(&["REPLICAOF", "127.0.0.1", &absent_primary.number().to_string()]);
    assert!(matches!(register().await, Err(RegistrationError::NotExecuted(_))));
    register().await.unwrap();
    assert_eq!(new.calls("incr"), 1);
}

#[tokio::test]
async fn the_example_refuses_the_reply_to_another_request_and_reconnects() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let adapter = Adapter::new(redis::Client::open(("127.0.0.1", proxy.port())).unwrap());
    let config = Config::new("example", Duration::from_secs(60)).unwrap();
    let register = || adapter.register(Request::new(config.group(), Stamp::from_u128(1), None));
    register().await.unwrap();

    proxy.shift_replies();
    let error = register().await.unwrap_err();
    assert!(error.to_string().contains("another command's"), "{error}");
    register().await.unwrap();
}

#[tokio::test]
async fn the_example_hides_a_password_that_redis_quotes() {
    let lacks_login = ["--rename-command", "AUTH", "", "--rename-command", "HELLO", ""];
    let server = RedisServer::start_with(&lacks_login);
    let config = Config::new("example", Duration::from_secs(60)).unwrap();
    for protocol in ["resp2", "resp3"] {
        let url = format!("redis://:sesame@127.0.0.1:{}?protocol={protocol}", server.port());
        let adapter = Adapter::new(redis::Client::open(url).unwrap());
        let request = Request::new(config.group(), Stamp::from_u128(1), None);
        let error = adapter.register(request).await.unwrap_err();
        for shown in [format!("{error}"), format!("{error:?}"), format!("{error:#?}")] {
            assert!(shown.contains("unknown command") && !reveals(&shown, "sesame"), "{shown}");
        }
    }
}
