//! Sentinels freeze or die while the primary is healthy. Running workers of `RedisRegistry::connect`
//! must keep their leases.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use libtest_mimic::Trial;
use n_and_i::{Config, Lease};
use n_and_i_test_support::{RedisServer, Sentinel, Sharing, eventually};

use crate::scenario;
use crate::workforce::{Workforce, pairs, partitions};

/// For how many intervals an outage lasts. That is long enough for silent links to be replaced.
const INTERVALS: u32 = 6;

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
        trials.push(scenario(name("pairs"), move || outlasts(outage, &pairs())));
        trials.push(scenario(name("partitions"), move || outlasts(outage, &partitions())));
        trials.push(scenario(name("40 workers"), move || large_group_works(outage)));
    }
    trials
}

impl Outage {
    fn begin(self, sentinels: &mut [Sentinel]) {
        match self {
            Self::Frozen(count) => sentinels[..count].iter().for_each(Sentinel::suspend),
            Self::Dead(count) => sentinels[..count].iter_mut().for_each(Sentinel::kill),
        }
    }

    fn end(self, sentinels: &mut [Sentinel]) {
        match self {
            Self::Frozen(count) => sentinels[..count].iter().for_each(Sentinel::resume),
            Self::Dead(count) => sentinels[..count].iter_mut().for_each(Sentinel::restart),
        }
    }
}

fn start<S: Sharing>(
    server: &RedisServer,
    config: &Config<S>,
    workers: usize,
) -> ([Sentinel; 3], Workforce<S>) {
    let patient = "sentinel down-after-milliseconds primary 600000";
    let sentinels = [(); 3].map(|()| Sentinel::watching(server.port(), patient));
    let mut group = Workforce::of(config);
    for _ in 0..workers {
        group.join_by_url(Sentinel::url_of(&sentinels.each_ref()));
    }
    (sentinels, group)
}

/// Waits for an outage that ends no lease of three workers. A stall of the machine can end a lease
/// too, but a fault in the registry ends one every time.
fn outlasts<S: Sharing>(outage: Outage, config: &Config<S>) {
    let server = RedisServer::start();
    let (mut sentinels, group) = start(&server, config, 3);
    let interval = config.group().interval();
    eventually("an outage ends no lease", || {
        group.settled();
        // With partitions, a group that owns everything may still be rebalancing.
        thread::sleep(2 * interval);
        let leases = group.settled();
        outage.begin(&mut sentinels);
        thread::sleep(INTERVALS * interval);
        outage.end(&mut sentinels);
        thread::sleep(2 * interval);
        leases.iter().all(Lease::is_live).then_some(())
    });
}

/// Waits until each of 40 workers has kept one lease for several intervals of the outage.
///
/// This cannot require that no lease ends. The workers' turns are less than 100 ms apart, so on a
/// busy machine neighbours swap places. They also do so when a majority of the sentinels thaws,
/// because the delay of the replies then ends.
fn large_group_works(outage: Outage) {
    let config = Config::new("large", Duration::from_secs(5)).expect("a good name");
    let server = RedisServer::start();
    let (mut sentinels, group) = start(&server, &config, 40);
    eventually("the group is complete", || {
        group.spans().iter().any(|span| span.tasks.of == 40).then_some(())
    });
    outage.begin(&mut sentinels);
    let mut unproven = group.workers();
    // Each worker's latest lease, and when the test first saw it.
    let mut watched: BTreeMap<usize, (Lease, Instant)> = BTreeMap::new();
    eventually("each worker keeps a lease", || {
        let now = Instant::now();
        watched.retain(|_, (lease, _)| lease.is_live());
        unproven.retain(|&worker| {
            if let Some((_, since)) = watched.get(&worker) {
                return now - *since < INTERVALS * config.group().interval();
            }
            watched.extend(group.lease(worker).map(|lease| (worker, (lease, Instant::now()))));
            true
        });
        unproven.is_empty().then_some(())
    });
}
