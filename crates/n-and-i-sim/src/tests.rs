//! The stack simulation: rehearsals with generated consumers, operations and faults, checked from
//! the outside.
//!
//! Each seed enables a random subset of the faults and operations, so that no feature masks another
//! in every run.
//!
//! A run alternates between *storms*, in which faults and operations happen, and recoveries.
//! Whatever may legitimately delay work declares a *disturbance*. Once the group has been
//! undisturbed for long enough, it is *calm*: every task must be served, and every request must
//! succeed.
//!
//! | to add | extend |
//! |---|---|
//! | a consumer loop | `Loop` in `profile.rs`, and `consumer.rs` |
//! | something that a task does | `task.rs` |
//! | something that a request handler does | `requests.rs`, or `state.rs` if it uses `Shards` |
//! | a fault or a check of forwarded requests | `forwarding/network.rs` or `forwarding/callers.rs` |
//! | a call on `KeyedState`, or a fault of its storage | `keyed/callers.rs` or `keyed/storage.rs` |
//! | something that overloads that storage | `Trigger` in `keyed/overload/case.rs` |
//! | an operation | `OPERATIONS` in `release.rs` |
//! | damage to plans or notes | `ACTS` in `sabotage.rs` |
//! | a documented limit of the guarantees | `history.rs` |
//! | a fault or a load that depends on where work runs | `feedback/case.rs` |

mod balancing;
mod catalog;
mod consumer;
mod deployment;
mod feedback;
mod forwarding;
mod history;
mod keyed;
mod ledger;
mod pod;
mod profile;
mod release;
mod requests;
mod sabotage;
mod scheduler;
mod search;
mod spawning;
mod state;
mod task;
mod watchdog;

use std::time::Duration;

use crate::random::Random;
use crate::world::World;
use crate::{Fault, Faults, Scenario};
use deployment::Deployment;
use forwarding::SharedNetwork;
use ledger::{Coverage, SharedLedger};

/// How many tasks the simulated service has.
const TASKS: u8 = 8;
/// The length of a run, in the scenario's intervals of 5 s.
const INTERVALS: u64 = 150;
/// The length of a run with HTTP requests or `KeyedState`, whose intervals take longer to compute.
const INTERVALS_WITH_CALLERS: u64 = 70;

/// Sets of faults that some runs inject alone. In a full mix, other faults tend to repair their
/// damage, or to exempt it from the checks.
const FOCUSED_FAULTS: &[&[Fault]] = &[
    &[Fault::BlackHole],
    &[Fault::SlowLink],
    &[Fault::LeapAndJoin],
    &[Fault::RestartEmpty, Fault::SlowMessage],
    &[Fault::Rollback, Fault::BlackHole],
];

/// The result of one seed.
#[derive(PartialEq, Debug)]
struct Run {
    violation: Option<String>,
    coverage: Coverage,
    trace: String,
}

fn simulate(seed: u64, trace: bool) -> Run {
    simulate_on(&SharedLedger::default(), None, seed, trace)
}

/// Runs one seed. With a `network`, the processes also serve HTTP requests through the forwarding
/// layer. If the `ledger` has a database, they serve `KeyedState`.
fn simulate_on(
    ledger: &SharedLedger,
    network: Option<SharedNetwork>,
    seed: u64,
    trace: bool,
) -> Run {
    let mut random = Random::new(!seed);
    let has_database = ledger.lock().database.is_some();
    let has_callers = network.is_some() || has_database;
    let sizes: &[_] = if has_callers { &[2, 3, 5] } else { &[1, 1, 2, 3, 5] };
    let intervals = if has_callers { INTERVALS_WITH_CALLERS } else { INTERVALS };
    let size = random.pick(sizes);
    let faults = if has_database { keyed::faults(&mut random) } else { faults(&mut random) };
    let mut scenario = Scenario::new(size, faults)
        .with_intervals(intervals)
        .with_weather(random.pick(&[3, 8, 24]), 1);
    // The world ends a stopping process after this time. Make it longer than any shutdown may take,
    // or the world would hide a shutdown that hangs.
    scenario.to_finish = Duration::from_secs(120);
    // A server that hides data loss numbers its answers by its clock, and detects a failover by
    // those numbers. A clock that steps back would defeat that, and the protocol assumes that it
    // does not happen. So never hide data loss in a run with both faults.
    let occurs = |fault| scenario.faults.rate(fault) > 0.0;
    let may_hide =
        !(occurs(Fault::Rollback) && (occurs(Fault::ClockStep) || occurs(Fault::SmallStep)));
    let hides_data_loss = random.chance(0.15) && may_hide;
    let deployment = Deployment::new(&scenario, ledger.clone(), network, random, trace);
    let mut world = World::new(deployment, &scenario, seed, trace);
    if hides_data_loss {
        world.hide_data_loss();
        ledger.lock().history.hides_data_loss = true;
    }
    let outcome = world.run();
    let (violation, mut coverage) = ledger.lock().finish();
    coverage.extend(outcome.faults.iter().map(|(fault, count)| (fault.as_str(), *count)));
    let violation = violation.or(outcome.violation.map(|violation| violation.to_string()));
    Run { violation, coverage, trace: outcome.trace }
}

fn faults(random: &mut Random) -> Faults {
    let (share, factor) =
        random.pick(&[(0.0, 0.0), (0.1, 15.0), (0.2, 10.0), (0.4, 4.0), (1.0, 1.0)]);
    let mut faults = Faults::none();
    for &fault in Fault::ALL {
        if random.chance(share) {
            faults = faults.with(fault, fault.usual_rate() * factor);
        }
    }
    if random.chance(0.35) {
        let frequent = |faults: Faults, &fault: &Fault| faults.with(fault, 0.4);
        faults = random.pick(FOCUSED_FAULTS).iter().fold(Faults::none(), frequent);
    }
    faults.clock_rate = random.pick(&[0.0, 0.001]);
    faults.mixed_gaps = random.chance(0.2);
    faults
}
