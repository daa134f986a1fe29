//! The deployments that are compared.

use rand::RngExt;

use super::Event::{Crash, DataLoss, Join, Links, Store};
use super::{Deployment, Event};
use crate::family::{Family, Random, pick};
use crate::network::Cost::{Free, PerListedWorker, PerRequest};
use crate::network::Quality::{self, Cut, Healthy, Late, Lossy, Scattered};
use crate::virtual_time::{INTERVAL, millis, seconds};

pub(crate) fn families() -> Vec<Family<Deployment>> {
    known_cases().into_iter().chain(generated()).collect()
}

/// Cases in which a change once lost work. Each is a family, so that no mean can hide it.
fn known_cases() -> Vec<Family<Deployment>> {
    vec![
        Family::new("leases/case/ten-groups-share-a-store", 4, |_| Deployment {
            groups: 10,
            measured: 180..360,
            ..group(3, vec![(0, Store(PerRequest(millis(100)))), (0, DataLoss)])
        }),
        Family::new("leases/case/all-links-scatter", 16, |_| {
            group(3, vec![(0, Links(3, Scattered(millis(3_500))))])
        }),
        Family::new("leases/case/all-links-lose-answers", 16, |_| {
            group(3, vec![(0, Links(3, Lossy(70)))])
        }),
        Family::new("leases/case/after-late-answers", 8, |_| Deployment {
            measured: 45..65,
            ..group(3, vec![(0, Links(3, Late(seconds(4)))), (45, Links(3, Healthy))])
        }),
        Family::new("leases/case/restart-in-a-slow-spell", 4, |_| restart_in_a_slow_spell(40)),
        Family::new("leases/case/restart-in-a-slow-spell-of-100", 2, |_| {
            restart_in_a_slow_spell(100)
        }),
        Family::new("leases/case/one-slow-worker", 4, |_| {
            group(3, vec![(0, Links(1, Late(seconds(3))))])
        }),
        Family::new("leases/case/one-flaky-worker", 16, |_| {
            group(3, vec![(0, Links(1, Lossy(70)))])
        }),
        Family::new("leases/case/slow-survivor", 4, |_| {
            group(3, vec![(0, Links(1, Late(seconds(2)))), (0, Crash(2))])
        }),
        Family::new("leases/case/costly-reads", 2, |_| {
            routers(40, vec![(0, Store(PerListedWorker(millis(7)))), (0, Crash(1)), (0, Join(1))])
        }),
    ]
}

fn generated() -> Vec<Family<Deployment>> {
    vec![
        Family::new("leases/healthy", 12, |random| {
            routers(random.random_range(3..9), changes(random, 30))
        }),
        Family::new("leases/shared-store/steady", 8, |random| shared_store(Vec::new(), random)),
        Family::new("leases/shared-store/restart", 12, |random| {
            shared_store(vec![(0, DataLoss)], random)
        }),
        Family::new("leases/shared-store/changes", 12, |random| {
            shared_store(changes(random, 30), random)
        }),
        Family::new("leases/one-link/late", 16, |random| one_link(late(random), random)),
        Family::new("leases/one-link/scattered", 16, |random| one_link(scattered(random), random)),
        Family::new("leases/one-link/lossy", 16, |random| one_link(lossy(random), random)),
        Family::new("leases/some-links/late", 16, |random| some_links(late(random), random)),
        Family::new("leases/some-links/scattered", 16, |random| {
            some_links(scattered(random), random)
        }),
        Family::new("leases/some-links/lossy", 16, |random| some_links(lossy(random), random)),
        Family::new("leases/all-links/late", 16, |random| all_links(late(random), random)),
        Family::new("leases/all-links/scattered", 16, |random| {
            all_links(scattered(random), random)
        }),
        Family::new("leases/all-links/lossy", 16, |random| all_links(lossy(random), random)),
        Family::new("leases/changes-on-bad-links", 24, changes_on_bad_links),
        Family::new("leases/after-a-spell", 24, after_a_spell),
        Family::new("leases/after-a-spell-with-changes", 24, |random| {
            let mut deployment = after_a_spell(random);
            deployment.events.extend(changes(random, deployment.measured.start));
            deployment
        }),
        Family::new("leases/large-group/slow-spell", 6, large_group_in_a_slow_spell),
        Family::new("leases/large-group/costly-reads", 6, |random| {
            let mut events = changes(random, 10);
            events.push((0, Store(PerListedWorker(millis(random.random_range(1..8))))));
            routers(random.random_range(35..50), events)
        }),
    ]
}

/// One group without lookups, for five minutes.
fn group(workers: usize, events: Vec<(u64, Event)>) -> Deployment {
    Deployment { groups: 1, workers, routes: false, events, measured: 0..300 }
}

/// One group with lookups, for a minute.
fn routers(workers: usize, events: Vec<(u64, Event)>) -> Deployment {
    Deployment { routes: true, measured: 0..60, ..group(workers, events) }
}

/// The store restarts and a worker crashes, while all answers are late for five seconds.
fn restart_in_a_slow_spell(workers: usize) -> Deployment {
    let slow = Links(workers, Late(millis(300)));
    let healthy = Links(workers, Healthy);
    routers(workers, vec![(0, slow), (0, DataLoss), (0, Crash(1)), (5, healthy)])
}

fn late(random: &mut Random) -> Quality {
    Late(millis(random.random_range(50..4_000)))
}

fn scattered(random: &mut Random) -> Quality {
    Scattered(millis(random.random_range(50..4_000)))
}

fn lossy(random: &mut Random) -> Quality {
    Lossy(random.random_range(5..80))
}

/// Returns a crash, and perhaps joins and data loss, each at some second before `end`.
fn changes(random: &mut Random, end: u64) -> Vec<(u64, Event)> {
    let crash_at = random.random_range(0..end);
    let mut events = vec![(crash_at, Crash(random.random_range(1..3)))];
    if random.random() {
        // Not earlier, or the crash would hit a newcomer that may own nothing.
        events.push((random.random_range(crash_at..end), Join(random.random_range(1..4))));
    }
    if random.random() {
        events.push((random.random_range(0..end), DataLoss));
    }
    events
}

fn one_link(quality: Quality, random: &mut Random) -> Deployment {
    group(random.random_range(2..6), vec![(0, Links(1, quality))])
}

fn some_links(quality: Quality, random: &mut Random) -> Deployment {
    let workers = random.random_range(3..9);
    group(workers, vec![(0, Links(random.random_range(2..workers), quality))])
}

fn all_links(quality: Quality, random: &mut Random) -> Deployment {
    let workers = random.random_range(1..7);
    group(workers, vec![(0, Links(workers, quality))])
}

fn changes_on_bad_links(random: &mut Random) -> Deployment {
    let workers = random.random_range(3..7);
    let qualities = [late(random), scattered(random), lossy(random)];
    let mut events = changes(random, 30);
    events.push((0, Links(random.random_range(1..=workers), pick(random, &qualities))));
    routers(workers, events)
}

/// The store needs up to 80 % of an interval to answer each worker once.
fn shared_store(mut events: Vec<(u64, Event)>, random: &mut Random) -> Deployment {
    let groups = random.random_range(2..11);
    let workers = random.random_range(3..5);
    let round = INTERVAL * random.random_range(10..80) / 100;
    let cost = round / u32::try_from(groups * workers).expect("groups are small");
    events.push((0, Store(PerRequest(cost))));
    Deployment { groups, ..group(workers, events) }
}

/// Measures the half minute after a severe fault has ended.
fn after_a_spell(random: &mut Random) -> Deployment {
    let workers = random.random_range(3..9);
    let some = random.random_range(1..workers);
    let affected = pick(random, &[some, workers, workers]);
    let delay = millis(random.random_range(2_000..8_000));
    let faults = [
        Links(affected, Cut),
        Links(affected, Late(delay)),
        Links(affected, Scattered(delay)),
        Links(affected, Lossy(random.random_range(70..=100))),
        Store(PerRequest(delay)),
    ];
    let end = random.random_range(3..90);
    let events =
        vec![(0, pick(random, &faults)), (end, Links(workers, Healthy)), (end, Store(Free))];
    Deployment { measured: end..end + 30, ..routers(workers, events) }
}

fn large_group_in_a_slow_spell(random: &mut Random) -> Deployment {
    let workers = random.random_range(35..50);
    let end = random.random_range(3..15);
    let mut events = changes(random, end);
    events.push((0, Links(workers, Late(millis(random.random_range(50..600))))));
    events.push((end, Links(workers, Healthy)));
    routers(workers, events)
}
