//! Generates random cases. No fault begins or ends in the last hour of a case, so that the checks
//! can expect the group to settle.

use super::case::{Bottleneck, Case, Demand, Event, LASTING, Style, Unit, Victim};
use super::{HOUR, MINUTE};
use crate::random::Random;

/// The latest start of a recurring fault.
pub(super) const RECURS_UNTIL: u64 = 6 * HOUR + 30 * MINUTE;

/// Returns a case of four hours, whose events are over or permanent after two.
pub(super) fn generate(seed: u64) -> Case {
    let random = &mut Random::new(seed);
    let workers = random.pick(&[2, 3, 3, 4, 4, 6, 10]);
    let partitions = random.pick(&[1, 1, 4, 24, 64, 251, 251, 251, 251]);
    let mut case = Case {
        seed,
        interval_millis: random.pick(&[5_000, 5_000, 5_000, 2_000, 15_000]),
        length: 4 * HOUR,
        style: random.pick(&[Style::RunEach, Style::RunTasks, Style::Program]),
        noise: random.pick(&[0.0, 0.0, 0.1, 0.5]),
        unit: random.pick(&[Unit::Nothing, Unit::ItemsDone, Unit::ItemsDone, Unit::TimeSpent]),
        has_cold_caches: random.chance(0.2),
        fails_after: random.pick(&[0, 0, 1, 10, 70]),
        ..Case::new(workers, partitions)
    };
    // Use uneven demand only with many partitions. With few, luck decides how much of the demand a
    // fault hits, and the two runs cannot be compared.
    if usize::from(partitions) >= 16 * workers {
        case.demand = random.pick(&[Demand::Even, Demand::Skewed, Demand::Sparse]);
    }
    // Leave out a documented limit of load balancing: with cold caches and few busy partitions per
    // worker, one move can cause the next indefinitely.
    case.has_cold_caches &=
        usize::from(partitions) >= 16 * workers && case.demand != Demand::Sparse;
    if usize::from(partitions) >= 4 * workers {
        if random.chance(0.5) {
            case.bottleneck = Bottleneck::Capacity(random.pick(&[1.1, 1.5, 3.0]));
        }
        // Leave out another documented limit: if work takes a minute to fail, trial moves can
        // overload healthy workers that have no room for a further share.
        if random.chance(0.3) && case.fails_after < MINUTE {
            case.limit = case.share() * random.pick(&[12, 16]) / 10 + 1;
        }
    }
    for _ in 0..random.pick(&[1, 1, 2, 3]) {
        let time = Case::SETTLED + random.pick(&[0, 0, 30, 5 * MINUTE, 30 * MINUTE]);
        match event(&case, random) {
            Event::Slow { speed, .. } if random.chance(0.2) => case.first_speed = speed,
            event => case.events.push((time, event)),
        }
    }
    case.knows_limit = case.limit < usize::MAX && random.chance(0.5);
    if case.knows_limit && random.chance(0.5) {
        // Sometimes make the limit so tight that all workers are full, and can only exchange
        // partitions.
        case.limit = case.share();
    }
    case.events.sort_by_key(|(time, _)| *time);
    case
}

/// Returns a case of eight hours, in which short faults recur until [`RECURS_UNTIL`], and an
/// operator acts during some of them.
pub(super) fn generate_recurring(seed: u64) -> Case {
    let random = &mut Random::new(seed);
    let workers = random.pick(&[2, 3, 4, 6]);
    let mut case = Case {
        seed,
        length: 8 * HOUR,
        style: random.pick(&[Style::RunEach, Style::RunTasks, Style::Program]),
        unit: random.pick(&[Unit::Nothing, Unit::ItemsDone, Unit::TimeSpent]),
        bottleneck: Bottleneck::Capacity(random.pick(&[1.25, 1.5, 3.0])),
        fails_after: random.pick(&[0, 0, 1, 10]),
        ..Case::new(workers, random.pick(&[24, 64]))
    };
    let period = random.pick(&[20, 45, 70]) * MINUTE;
    let lasts = random.pick(&[30, 2 * MINUTE, 5 * MINUTE]);
    if random.chance(0.25) {
        case = case.recurring(0, period, RECURS_UNTIL, Event::Outage { every: 1, lasts });
    }
    // The workers fail together, or in turn.
    let stagger = random.pick(&[0, period / workers as u64]);
    for index in 0..=random.index(workers) {
        let event = Event::Break { victim: Victim::Nth(index), lasts };
        case = case.recurring(stagger * index as u64, period, RECURS_UNTIL, event);
    }
    let faults: Vec<_> = case.events.iter().map(|(time, _)| *time).collect();
    let update = Event::RollingUpdate { warm_up: random.pick(&[0, 8]) };
    for operation in [update, Event::Add(1), Event::Crash(Victim::Busiest)] {
        // The operator acts early in a fault, late in it, or just after its end.
        let time = random.pick(&faults) + random.pick(&[10, lasts - 5, lasts + 2]);
        if random.chance(0.7) {
            case.events.push((time, operation));
        }
    }
    case.events.sort_by_key(|(time, _)| *time);
    case
}

fn event(case: &Case, random: &mut Random) -> Event {
    let victim =
        random.pick(&[Victim::Busiest, Victim::Busiest, Victim::Other(0), Victim::Other(1)]);
    let lasts = random.pick(&[5, 40, 10 * MINUTE, HOUR, LASTING, LASTING]);
    let has_crash = case.events.iter().any(|(_, event)| matches!(event, Event::Crash(_)));
    match random.index(14) {
        0..=2 => Event::Break { victim, lasts },
        3 | 4 => {
            let (speed, ramp) = random.pick(&[(0.0, 0), (0.1, 0), (0.5, 0), (0.3, 70 * MINUTE)]);
            Event::Slow { victim, speed, ramp, lasts: lasts.max(HOUR) }
        }
        5 => Event::Shrink { victim, limit: case.share() * 2 / 3 },
        6 => {
            // A program crashes as a whole if one of its partitions fails. In a partial outage,
            // luck would decide which programs survive, so give programs only total outages.
            let every = if case.style == Style::Program { 1 } else { 3 };
            Event::Outage { every: random.pick(&[1, 1, every]), lasts }
        }
        7 => Event::BadInput(0),
        8 if case.style == Style::RunTasks => Event::LoaderDown { lasts },
        9 if case.style == Style::RunTasks => Event::BadRow(0),
        10 if !has_crash => Event::Crash(victim),
        11 => Event::Add(random.pick(&[1, 4])),
        12 => Event::Traffic(random.pick(&[0.2, 2.0])),
        _ => Event::RollingUpdate { warm_up: random.pick(&[0, 8, 40]) },
    }
}
