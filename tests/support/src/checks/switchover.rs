//! A gateway whose server keeps answering after the workers have left it.

use std::thread;
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{Config, Gateway, Partitions, Peers};

use super::routing::hold;
use crate::{FaultProxy, RedisServer, eventually, unique_name};

/// Checks that a gateway finds the worker on a new server, although its connection to the old one
/// stays open.
///
/// `join` starts a worker on the old server (0) or the new one (1). `switch` points the gateway's
/// address at the new one.
pub fn check_switchover(
    join: impl Fn(usize, Config<Partitions>) -> Peers<Partitions>,
    gateway: impl FnOnce(Config<Partitions>) -> Gateway,
    switch: impl FnOnce(),
) {
    let config = Config::new(unique_name("switchover"), Duration::from_millis(300)).unwrap();
    let config = config.with_partitions(4).unwrap();
    let gateway = gateway(config.clone());
    let serve = |server, address| {
        let peers = join(server, config.clone().with_address(address).unwrap());
        let (handle, thread) = (peers.handle(), thread::spawn(|| block_on(peers.run_each(hold))));
        eventually(&format!("the gateway names the {address} worker"), || {
            block_on(gateway.owner_of(&0)).ok()?.filter(|peer| peer.address() == Some(address))
        });
        // Stop twice, which forces the stop. The worker then does not release its partitions, so
        // the old server keeps naming it as the owner.
        handle.stop();
        handle.stop();
        let _ = thread.join().unwrap();
    };
    serve(0, "old");
    switch();
    serve(1, "new");
}

/// Runs [`check_switchover`] for each fate of an old Redis primary. `join` and `gateway` get the
/// port to connect to.
pub fn check_redis_switchovers(
    join: impl Fn(u16, Config<Partitions>) -> Peers<Partitions>,
    gateway: impl Fn(u16, Config<Partitions>) -> Gateway,
) {
    for fate in ["a replica", "a replica that cannot sync", "left behind", "emptied"] {
        println!("the old primary is {fate}");
        let servers =
            [(); 2].map(|()| RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]));
        let [old, new] = &servers;
        let proxy = FaultProxy::start(old.port());
        let switch = || {
            proxy.redirect(new.port());
            if fate == "a replica that cannot sync" {
                new.command::<()>(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
            }
            match fate {
                "left behind" => {}
                "emptied" => old.command(&["FLUSHALL"]),
                _ => old.command(&["REPLICAOF", "127.0.0.1", &new.port().to_string()]),
            }
        };
        check_switchover(
            |server, config| join(servers[server].port(), config),
            |config| gateway(proxy.port(), config),
            switch,
        );
    }
}
