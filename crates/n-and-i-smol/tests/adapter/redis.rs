//! Workers on smol with a real server, both of redis-rs's runtimes being built in.

use n_and_i_redis::RedisRegistry;
use n_and_i_smol::{discover, discover_on};
use n_and_i_test_support::{Members, RedisServer, check_blips_cost_nothing};

use crate::support::{Pool, config};

#[test]
#[ignore = "real fault scenario"]
fn a_group_on_an_executor_of_its_own_survives_a_killed_server() {
    for threads in [1, 3] {
        let (pool, config) = (Pool::start(threads), config());
        let mut server = RedisServer::start();
        let registry = RedisRegistry::from_client(server.client());
        let mut members = Members::new();
        for _ in 0..3 {
            let peers = discover_on(&pool.executor, registry.clone(), config.clone());
            let (_, consumer) = members.join(peers);
            pool.executor.spawn(consumer).detach();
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
}

#[test]
fn workers_on_smol_and_on_tokio_are_one_group_and_may_share_a_registry() {
    for shared in [false, true] {
        let server = RedisServer::start();
        let config = config();
        let registry = RedisRegistry::from_client(server.client());
        let on_tokio =
            if shared { registry.clone() } else { RedisRegistry::from_client(server.client()) };
        let mut members = Members::new();

        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap();
        let peers = {
            let _entered = runtime.enter();
            n_and_i_tokio::discover(on_tokio, config.clone()).unwrap()
        };
        let (worker_on_tokio, consumer) = members.join(peers);
        runtime.spawn(consumer);
        // If the registry is shared, the connection is Tokio's.
        members.settled();

        let (_, consumer) = members.join(discover(registry, config));
        smol::spawn(consumer).detach();
        members.settled();

        // With the runtime goes its connection; the next one is smol's.
        drop(runtime);
        members.lose(worker_on_tokio);
        assert_eq!(members.settled()[0].n(), 1);
        members.check();
    }
}

#[test]
fn the_first_retry_after_a_transient_redis_fault_succeeds_and_counts_once() {
    smol::block_on(check_blips_cost_nothing(async |port| {
        RedisRegistry::from_client(redis::Client::open(("127.0.0.1", port)).unwrap())
    }));
}
