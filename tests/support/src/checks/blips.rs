//! One failed request must not pause a group that shares by pairs.

use std::thread;
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{Config, Peers};

use crate::{FaultProxy, Members, RedisServer, eventually, retry_after_stall};

const WORKERS: usize = 3;

/// A function that makes a proxy fail this many of the next registrations.
type Blip = fn(&FaultProxy, u32);

const BLIPS: [(&str, Blip); 3] = [
    ("a lost request", FaultProxy::lose_requests),
    ("a lost reply", FaultProxy::lose_replies),
    ("a LOADING reply", FaultProxy::answer_loading),
];

/// Checks on a real Redis that a lost request, a lost reply and a `LOADING` reply end no lease.
///
/// `join` starts a worker with a connection of its own to this port. Its runtime must run on other
/// threads.
pub fn check_blips_cost_nothing(join: impl Fn(u16, Config) -> Peers) {
    retry_after_stall("a blip ends no lease", Duration::from_millis(400), |interval| {
        let server = RedisServer::start();
        let proxies = [(); WORKERS].map(|()| FaultProxy::start(server.port()));
        let config = Config::new("blips", interval).unwrap();
        let mut members = Members::new();
        for proxy in &proxies {
            let (_, consumer) = members.join(join(proxy.port(), config.clone()));
            thread::spawn(|| block_on(consumer));
        }
        let outcome = suffer_blips(&members, &proxies, interval);
        for worker in members.workers() {
            members.lose(worker).stop();
        }
        outcome
    });
}

fn suffer_blips(
    members: &Members,
    proxies: &[FaultProxy],
    interval: Duration,
) -> Result<(), String> {
    let leases = members.settled();
    // Strike the worker with index 0. Workers register in the order of their indices, so it loses
    // its index if its retry comes after the second worker's turn.
    let first = leases.iter().position(|lease| lease.i() == 0).expect("one has the index 0");
    let proxy = &proxies[first];
    for (name, blip) in BLIPS {
        let (lost, connections) = (proxy.lost(), proxy.connections());
        blip(proxy, 1);
        eventually("a registration fails", || (proxy.lost() > lost).then_some(()));
        // If the retry was counted twice or has changed the order, leases end within two intervals.
        // Wait a little longer than that.
        thread::sleep(5 * interval / 2);
        if let Some(ended) = leases.iter().find(|lease| !lease.is_live()) {
            return Err(format!("{name} ended the lease {ended}"));
        }
        assert!(proxy.connections() > connections, "{name} is retried on a new connection");
    }
    Ok(())
}
