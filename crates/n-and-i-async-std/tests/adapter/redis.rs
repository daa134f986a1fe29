//! Workers on async-std with a real server, smol being redis-rs's only runtime.

use n_and_i_async_std::discover;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Members, RedisServer, check_blips_cost_nothing, quick_pairs};

#[test]
fn a_group_survives_a_killed_server() {
    let mut server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let config = quick_pairs("async-std");
    let mut members = Members::new();
    for _ in 0..3 {
        let (_, consumer) = members.join(discover(registry.clone(), config.clone()));
        drop(async_std::task::spawn(consumer));
    }
    members.settled();
    server.kill();
    for worker in 0..3 {
        members.idle(worker);
    }
    server.restart();
    members.settled();
    members.leave(0);
    members.settled();
    members.check();
}

#[test]
fn the_first_retry_after_a_transient_redis_fault_succeeds_and_counts_once() {
    async_std::task::block_on(check_blips_cost_nothing(async |port| {
        RedisRegistry::connect(format!("redis://127.0.0.1:{port}")).await.unwrap()
    }));
}
