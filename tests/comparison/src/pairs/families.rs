//! The scenarios that are compared.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use rand::RngExt;

use super::Event::{AllLinks, Crash, DataLoss, Kill, Nothing, OneLink, Stall, Start, Stop};
use super::rollout::Rollout;
use super::{Event, Scenario};
use crate::family::{Family, Random, pick};
use crate::network::Quality::{self, Cut, Healthy, Late, Scattered};
use crate::virtual_time::{millis, seconds};

/// The size of a family in which the group should never pause. One pause in one environment costs
/// the mean 12.5 points, which fails.
const STRICT: u64 = 8;
/// The size of a family in which the group pauses anyway. How long depends on where in an interval
/// each event falls, so a harmless change of timing wins some environments and loses others.
const BROAD: u64 = 48;

const ANY_GROUP: RangeInclusive<u32> = 1..=30;
const SEVERAL_WORKERS: RangeInclusive<u32> = 2..=30;
/// From 12 workers on, two turns are closer than two polls of a standby, which can miss its turn.
const GROUPS: [(&str, RangeInclusive<u32>); 3] =
    [("one-to-three", 1..=3), ("four-to-eleven", 4..=11), ("twelve-to-thirty", 12..=30)];

const ANY_JOBS: Range<Duration> = millis(100)..seconds(9);
const LONG_JOBS: Range<Duration> = seconds(4)..seconds(9);
const JOBS: [(&str, Range<Duration>); 3] = [
    ("short-jobs", millis(100)..seconds(1)),
    ("medium-jobs", seconds(1)..seconds(4)),
    ("long-jobs", LONG_JOBS),
];

const ZERO: Duration = Duration::ZERO;

pub(crate) fn families() -> Vec<Family<Scenario>> {
    [quiet_runs(), rollouts(), changes_of_size(), kills(), slow_links(), outages()]
        .into_iter()
        .flatten()
        .collect()
}

fn quiet_runs() -> Vec<Family<Scenario>> {
    vec![
        Family::new("pairs/quiet/healthy", STRICT, |random| {
            any_group(vec![(seconds(240), Nothing)], random)
        }),
        Family::new("pairs/quiet/jitter", STRICT, |random| {
            let jitter = Scattered(millis(random.random_range(2..30)));
            any_group(vec![(ZERO, AllLinks(jitter)), (seconds(240), Nothing)], random)
        }),
    ]
}

fn rollouts() -> Vec<Family<Scenario>> {
    let mut families = Vec::new();
    for (jobs_name, jobs) in JOBS {
        for (group_name, workers) in GROUPS {
            let jobs = jobs.clone();
            let name = format!("pairs/rollout/{jobs_name}/surge-of-one/{group_name}");
            families.push(Family::new(&name, STRICT, move |random| {
                rolling_update(workers.clone(), jobs.clone(), random)
            }));
        }
        let name = format!("pairs/rollout/{jobs_name}/surge-of-a-quarter");
        families.push(Family::new(&name, BROAD, move |random| {
            // In a smaller group, a quarter is one worker.
            let mut scenario = group(5..=30, jobs.clone(), random);
            scenario.rollout = Some(rollout(scenario.workers.div_ceil(4), random));
            scenario
        }));
    }
    // Probes and `preStop` hooks delay SIGTERM, so the manual advises this standby period.
    families.push(Family::new("pairs/rollout/late-sigterm", STRICT, |random| {
        let mut scenario = group(ANY_GROUP, ANY_JOBS, random);
        let overlap = time(seconds(5)..seconds(25), random);
        scenario.standby = Some(seconds(30));
        scenario.rollout = Some(Rollout { overlap, ..rollout(1, random) });
        scenario
    }));
    families
}

fn changes_of_size() -> Vec<Family<Scenario>> {
    vec![
        Family::new("pairs/scale/up", BROAD, |random| {
            let mut scenario = group(1..=20, ANY_JOBS, random);
            for _ in 0..random.random_range(1..=scenario.workers.div_ceil(2)) {
                scenario.events.push((time(ZERO..seconds(3), random), Start));
            }
            scenario
        }),
        Family::new("pairs/scale/down", BROAD, |random| {
            let mut scenario = group(SEVERAL_WORKERS, ANY_JOBS, random);
            scenario.events.push((ZERO, Stop(random.random_range(1..=scenario.workers / 2))));
            scenario
        }),
        Family::new("pairs/crash/for-good", BROAD, |random| {
            let mut scenario = group(SEVERAL_WORKERS, ANY_JOBS, random);
            scenario.events.push((ZERO, Crash(random.random_range(1..=scenario.workers / 2))));
            scenario
        }),
        Family::new("pairs/crash/and-restart", BROAD, |random| {
            let restart = time(ZERO..seconds(10), random);
            any_group(vec![(ZERO, Crash(1)), (restart, Start)], random)
        }),
    ]
}

fn kills() -> Vec<Family<Scenario>> {
    vec![
        Family::new("pairs/kill-in-the-drain/one-replacement", BROAD, |random| {
            let mut scenario = group(ANY_GROUP, LONG_JOBS, random);
            let stop = overlap(random);
            let kill = stop + time(ZERO..scenario.longest_job / 2, random);
            scenario.events = vec![(ZERO, Start), (stop, Stop(1)), (kill, Kill)];
            scenario
        }),
        // A known loss, which the mean of the family above hides, because later kills gain.
        Family::new("pairs/case/kill-early-in-the-drain", BROAD, |random| {
            let mut scenario = group(ANY_GROUP, LONG_JOBS, random);
            // The manual's `minReadySeconds`.
            let stop = seconds(3);
            let kill = stop + time(ZERO..seconds(2), random);
            scenario.events = vec![(ZERO, Start), (stop, Stop(1)), (kill, Kill)];
            scenario
        }),
        Family::new("pairs/kill-in-the-drain/in-a-rollout", BROAD, |random| {
            let mut scenario = rolling_update(ANY_GROUP, LONG_JOBS, random);
            let kill = any_stop(&scenario, random) + time(ZERO..scenario.longest_job / 2, random);
            scenario.events.push((kill, Kill));
            scenario
        }),
    ]
}

fn slow_links() -> Vec<Family<Scenario>> {
    vec![
        Family::new("pairs/slow-links/all", BROAD, |random| {
            let events = vec![(ZERO, AllLinks(slow(random))), (seconds(60), AllLinks(Healthy))];
            any_group(events, random)
        }),
        Family::new("pairs/slow-links/one", BROAD, |random| {
            let events = vec![(ZERO, OneLink(slow(random))), (seconds(60), OneLink(Healthy))];
            any_group(events, random)
        }),
        Family::new("pairs/slow-links/in-a-rollout", BROAD, |random| {
            let mut scenario = rolling_update(ANY_GROUP, ANY_JOBS, random);
            // The manual asks for round trips under half the gap.
            let round_trip = time(millis(20)..millis(375), random);
            scenario.events.push((ZERO, AllLinks(Late(round_trip))));
            scenario
        }),
    ]
}

fn outages() -> Vec<Family<Scenario>> {
    vec![
        Family::new("pairs/outage/tolerated-stall", STRICT, |random| {
            // Several, because one stall often meets no turn of a small group.
            let stall = Stall(time(millis(100)..millis(700), random));
            let events = (0..10).map(|number| (millis(10_500) * number, stall)).collect();
            any_group(events, random)
        }),
        Family::new("pairs/outage/short", BROAD, |random| any_group(outage(ZERO, random), random)),
        Family::new("pairs/outage/data-loss", BROAD, |random| {
            let mut events = outage(ZERO, random);
            events.push((ZERO, DataLoss));
            any_group(events, random)
        }),
        Family::new("pairs/outage/in-a-rollout", BROAD, |random| {
            let mut scenario = rolling_update(ANY_GROUP, ANY_JOBS, random);
            let start = any_stop(&scenario, random) + time(ZERO..seconds(3), random);
            scenario.events = outage(start, random);
            scenario
        }),
    ]
}

/// Returns a group to which nothing happens.
fn group(workers: RangeInclusive<u32>, jobs: Range<Duration>, random: &mut Random) -> Scenario {
    Scenario {
        workers: random.random_range(workers),
        longest_job: time(jobs, random),
        standby: None,
        rollout: None,
        events: Vec::new(),
    }
}

fn any_group(events: Vec<(Duration, Event)>, random: &mut Random) -> Scenario {
    Scenario { events, ..group(ANY_GROUP, ANY_JOBS, random) }
}

/// Returns a group whose workers are replaced one at a time.
fn rolling_update(
    workers: RangeInclusive<u32>,
    jobs: Range<Duration>,
    random: &mut Random,
) -> Scenario {
    Scenario { rollout: Some(rollout(1, random)), ..group(workers, jobs, random) }
}

fn rollout(surge: u32, random: &mut Random) -> Rollout {
    Rollout { surge, overlap: overlap(random), startup: time(seconds(1)..seconds(4), random) }
}

/// Returns a time from a new worker's start to the old one's SIGTERM, within the default standby
/// period of 7.5 s.
fn overlap(random: &mut Random) -> Duration {
    time(ZERO..seconds(7), random)
}

/// Returns the time of one SIGTERM of the scenario's rollout.
fn any_stop(scenario: &Scenario, random: &mut Random) -> Duration {
    let rollout = scenario.rollout.expect("the scenario has a rollout");
    rollout.stop_time(random.random_range(0..rollout.batches(scenario.workers)))
}

/// Returns a steady or a scattered delay, with round trips of up to about the gap.
fn slow(random: &mut Random) -> Quality {
    let late = Late(time(millis(50)..millis(750), random));
    let scattered = Scattered(time(millis(30)..millis(375), random));
    pick(random, &[late, scattered])
}

/// Returns an outage of up to 6 seconds, in which requests either wait or are refused.
fn outage(start: Duration, random: &mut Random) -> Vec<(Duration, Event)> {
    // Half of the outages are under a second, because only those can end without a pause.
    let longest = pick(random, &[seconds(1), seconds(6)]);
    let length = time(millis(50)..longest, random);
    if random.random() {
        vec![(start, Stall(length))]
    } else {
        vec![(start, AllLinks(Cut)), (start + length, AllLinks(Healthy))]
    }
}

/// Returns a time in `range`, in whole milliseconds like Tokio's timers.
fn time(range: Range<Duration>, random: &mut Random) -> Duration {
    let whole = random.random_range(range).as_millis();
    millis(whole.try_into().expect("a run takes minutes"))
}
