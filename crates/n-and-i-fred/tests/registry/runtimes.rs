//! Workers and requests outside the Tokio runtime of their client.

use std::pin::pin;
use std::time::Duration;

use fred::prelude::{ClientLike, ReconnectPolicy};
use n_and_i::{Config, IdempotencyKey, PairStore, Peers, RegistrationError, Request, Stamp};
use n_and_i_fred::FredRegistry;
use n_and_i_test_support::{FaultProxy, Members, RedisServer, Sharing, eventually, quick_pairs};
use smol::block_on;
use smol::future::poll_once;
use tokio::runtime::{Builder, Runtime};

use crate::support::{builder, connected, counted, group, register};

const INTERVAL: Duration = Duration::from_millis(400);
const MINUTE: Duration = Duration::from_secs(60);

/// Connects on a new Tokio runtime, which the calling thread does not enter.
fn in_background(builder: &fred::types::Builder) -> (Runtime, FredRegistry) {
    let runtime = Runtime::new().unwrap();
    let (_, registry) = runtime.block_on(connected(builder));
    (runtime, registry)
}

/// Connects on a Tokio runtime that stands still except during its `block_on`.
fn stalled(server: &RedisServer) -> (Runtime, FredRegistry) {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let (_, registry) = runtime.block_on(connected(&builder(server.port())));
    (runtime, registry)
}

fn assert_misconfigured(error: &RegistrationError, advice: &str) {
    assert!(matches!(error, RegistrationError::Configuration(_)), "{error:?}");
    assert!(error.to_string().contains(advice), "{error}");
}

/// Takes a group through a server that hangs, a departure, and the end of the Tokio runtime.
fn check_group<S: Sharing>(config: &Config<S>, discover: fn(FredRegistry, Config<S>) -> Peers<S>) {
    let server = RedisServer::start();
    let (runtime, registry) = in_background(&builder(server.port()));
    let mut members = Members::of(config);
    for _ in 0..2 {
        let (_, consumer) = members.join(discover(registry.clone(), config.clone()));
        smol::spawn(consumer).detach();
    }
    members.settled();

    // Requests time out, which forces a reconnect.
    server.suspend();
    members.idle(0);
    members.idle(1);
    server.resume();
    members.settled();
    members.leave(0);
    members.settled();

    drop(runtime);
    members.idle(1);
    eventually("the worker names the cause", || {
        let error = members.handle(1).last_error()?;
        error.to_string().contains("has shut down").then_some(())
    });
    assert!(!members.is_gone(1));
    members.check();
}

#[test]
fn a_group_with_pairs_works_on_smol() {
    check_group(&quick_pairs("pairs"), n_and_i_smol::discover);
}

#[test]
#[ignore = "real fault scenario"]
fn a_partitioned_group_works_on_smol() {
    check_group(&group(INTERVAL).with_partitions(4).unwrap(), n_and_i_smol::discover);
}

#[test]
#[ignore = "real fault scenario"]
fn a_group_with_pairs_works_on_async_std() {
    check_group(&quick_pairs("pairs"), n_and_i_async_std::discover);
}

#[test]
fn a_partitioned_group_works_on_async_std() {
    check_group(&group(INTERVAL).with_partitions(4).unwrap(), n_and_i_async_std::discover);
}

#[test]
fn a_temporary_client_connects_outside_tokio() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let an_hour = ReconnectPolicy::new_constant(0, 3_600_000);
    let (_runtime, registry) = in_background(builder(proxy.port()).set_policy(an_hour));
    let config = group(MINUTE);
    proxy.lose_replies(1);
    block_on(register(&registry, &config)).unwrap_err();

    let request = Request::new(config.group(), Stamp::from_u128(2), None);
    let request = request.with_idempotency_key(IdempotencyKey::from_u128(2));
    block_on(registry.register(request)).unwrap();
}

#[test]
fn a_registry_that_was_created_outside_tokio_works_only_inside() {
    let server = RedisServer::start();
    let client = builder(server.port()).build().unwrap();
    let registry = FredRegistry::new(client.clone()).unwrap();
    let error = block_on(register(&registry, &group(MINUTE))).unwrap_err();
    assert_misconfigured(&error, "call `FredRegistry::new` inside the Tokio runtime");

    let runtime = Runtime::new().unwrap();
    runtime.block_on(client.init()).unwrap();
    runtime.block_on(register(&registry, &group(MINUTE))).unwrap();
    assert_eq!(counted(&server), 1);
}

#[test]
fn a_runtime_shutdown_leaves_the_outcome_unknown_only_for_a_request_in_flight() {
    let server = RedisServer::start();
    let (runtime, registry) = stalled(&server);
    let config = group(MINUTE);
    server.suspend();
    let mut in_flight = pin!(register(&registry, &config));
    assert!(block_on(poll_once(&mut in_flight)).is_none());
    // Tasks start in the order of their spawning, so this starts the request.
    runtime.block_on(runtime.spawn(async {})).unwrap();

    drop(runtime);
    let error = block_on(in_flight).unwrap_err();
    assert!(matches!(error, RegistrationError::Unknown(_)), "{error:?}");
    let error = block_on(register(&registry, &config)).unwrap_err();
    assert_misconfigured(&error, "has shut down");
}

#[test]
fn a_request_that_was_abandoned_during_a_stall_is_not_sent() {
    let server = RedisServer::start();
    let (runtime, registry) = stalled(&server);
    let config = group(MINUTE);
    runtime.block_on(register(&registry, &config)).unwrap();

    assert!(block_on(poll_once(register(&registry, &config))).is_none());
    runtime.block_on(runtime.spawn(async {})).unwrap();
    runtime.block_on(register(&registry, &config)).unwrap();
    assert_eq!(counted(&server), 2);
}
