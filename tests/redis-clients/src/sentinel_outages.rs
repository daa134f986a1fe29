//! Sentinels freeze or die while the primary is healthy. Running workers of `RedisRegistry::connect`
//! must keep their leases.

use std::thread;
use std::time::Duration;

use libtest_mimic::Trial;
use n_and_i::{Config, Lease};
use n_and_i_test_support::{RedisServer, Sentinel, Sharing};

use crate::scenario;
use crate::workforce::{Workforce, pairs, partitions};

/// For how many intervals an outage lasts. That is long enough for silent links to be replaced.
const INTERVALS: u32 = 6;
/// How often a group goes through an outage before a lost lease counts. A stall of the machine can
/// end a lease too, but a fault in the registry ends one every time.
const TRIES: usize = 3;

/// How the first few of three sentinels fail.
#[derive(Clone, Copy, Debug)]
enum Outage {
    Frozen(usize),
    Dead(usize),
}

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials = Vec::new();
    for outage in [Outage::Frozen(1), Outage::Frozen(3), Outage::Dead(1), Outage::Dead(3)] {
        let name = |group| format!("{group}, sentinels {outage:?}: redis connect");
        trials.push(scenario(name("pairs"), move || outlasts(outage, &pairs(), 3)));
        trials.push(scenario(name("partitions"), move || outlasts(outage, &partitions(), 3)));
        trials.push(scenario(name("40 workers"), move || outlasts(outage, &large(), 40)));
    }
    trials
}

/// Returns a group with the default gap. A wider gap would move the workers' turns closer together.
fn large() -> Config {
    Config::new("large", Duration::from_secs(5)).expect("a good name")
}

fn outlasts<S: Sharing>(outage: Outage, config: &Config<S>, workers: usize) {
    let server = RedisServer::start();
    let patient = "sentinel down-after-milliseconds primary 600000";
    let mut sentinels = [(); 3].map(|()| Sentinel::watching(server.port(), patient));
    let mut group = Workforce::of(config);
    for _ in 0..workers {
        group.join_by_url(Sentinel::url_of(&sentinels.each_ref()));
    }
    let interval = config.group().interval();
    // Frozen sentinels delay each reply, and with it the worker's next turn. If that delay is longer
    // than the time between two turns, neighbours swap places when it ends. That is a documented
    // limit of large groups, so their leases need last only for as long as the outage.
    let may_swap = matches!(outage, Outage::Frozen(3)) && workers > 3;
    let keeps_all_leases = (0..TRIES).any(|_| {
        group.settled();
        // With partitions, a group that owns everything may still be rebalancing.
        thread::sleep(2 * interval);
        let leases = group.settled();
        match outage {
            Outage::Frozen(count) => sentinels[..count].iter().for_each(Sentinel::suspend),
            Outage::Dead(count) => sentinels[..count].iter_mut().for_each(Sentinel::kill),
        }
        thread::sleep(INTERVALS * interval);
        let has_lasted = leases.iter().all(Lease::is_live);
        match outage {
            Outage::Frozen(count) => sentinels[..count].iter().for_each(Sentinel::resume),
            Outage::Dead(count) => sentinels[..count].iter_mut().for_each(Sentinel::restart),
        }
        thread::sleep(2 * interval);
        has_lasted && (may_swap || leases.iter().all(Lease::is_live))
    });
    assert!(keeps_all_leases, "each outage has ended a lease");
    group.settled();
}
