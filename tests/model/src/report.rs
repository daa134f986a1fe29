//! Runs the checker, and prints the number of states or a readable counterexample.

use std::fmt::Write as _;
use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model};

use crate::action::Action;
use crate::model::LeaseModel;
use crate::safety::owned;
use crate::setup::{INTERVAL, SETTLING, Setup};
use crate::world::World;

/// The checker's threads, for a machine with two cores.
const THREADS: usize = 2;
const NANOS_PER_MICRO: u64 = 1_000;

/// A path: each state with the action taken in it. The last state has no action.
type Steps = Vec<(World, Option<Action>)>;

/// Explores every state of the setup. Prints and returns the number of distinct states.
///
/// # Panics
/// If a state violates a safety property, with the path to that state. Also if no state has a
/// property that some state must have, such as [`LeaseModel::SERVED`].
pub fn check(setup: Setup) -> usize {
    let started = Instant::now();
    let work = if setup.listed_tasks.is_some() { "listed tasks" } else { "equal pairs" };
    let name = format!("{}, {work}", setup.name);
    let checker = LeaseModel { setup }.checker().threads(THREADS).spawn_dfs().join();
    for (property, path) in checker.discoveries() {
        let failed = checker.model().property(property).expectation.discovery_is_failure();
        assert!(
            !failed,
            "{name}, broken: {property}\n{}",
            describe(checker.model(), &path.into_vec())
        );
    }
    checker.assert_properties();
    let states = checker.unique_state_count();
    println!(
        "{name}: {states} unique states of {}, depth {}, {:.1} s",
        checker.state_count(),
        checker.max_depth(),
        started.elapsed().as_secs_f64()
    );
    states
}

/// Prints and returns the shortest path to a state that violates `property`, if there is one.
pub fn counterexample(setup: &Setup, property: &'static str) -> Option<String> {
    let model = LeaseModel { setup: setup.clone() };
    let mut shortest = find(&model, property, None)?;
    // The checker reports the last violation that it found before it stopped, which need not be the
    // nearest. So search again with a lower depth limit, until there is no shorter path.
    while let Some(shorter) = find(&model, property, Some(shortest.len())) {
        shortest = shorter;
    }
    let text = describe(&model, &shortest);
    println!("{}, {:?}, broken: {property}\n{text}", setup.name, setup.broken);
    Some(text)
}

/// Returns a path to a state that violates `property`, with fewer states than `fewer_than`.
fn find(model: &LeaseModel, property: &'static str, fewer_than: Option<usize>) -> Option<Steps> {
    let wanted = HasDiscoveries::AnyOf([property].into());
    let checker = model.clone().checker().finish_when(wanted);
    let checker = checker.target_max_depth(fewer_than.unwrap_or(usize::MAX));
    Some(checker.spawn_bfs().join().discovery(property)?.into_vec())
}

/// Formats a path with one line for each action and its time. If the action changes who owns or
/// drains which tasks, the line shows the result.
fn describe(model: &LeaseModel, steps: &Steps) -> String {
    let mut text = String::new();
    let mut before = String::new();
    for (step, next) in steps.iter().zip(&steps[1..]) {
        let ((world, action), (next, _)) = (step, next);
        let Some(action) = action else { continue };
        let after = standing(model, next);
        if *action == Action::Wait && after == before {
            continue;
        }
        let micros = (world.now - SETTLING * INTERVAL) / NANOS_PER_MICRO;
        let _ = write!(text, "{:>5}.{:03} ms  {action}", micros / 1_000, micros % 1_000);
        if after != before {
            let _ = write!(text, "  [{after}]");
        }
        text.push('\n');
        before = after;
    }
    text
}

/// Describes which tasks each worker owns and drains.
fn standing(model: &LeaseModel, world: &World) -> String {
    let owns =
        owned(&model.setup, world).map(|(worker, tasks)| format!("{} owns {tasks}", worker.place));
    let drains = world.drains.iter().map(|(owner, drain)| match owner {
        Some(place) => format!("{place} drains {}", drain.tasks),
        None => format!("who left drains {}", drain.tasks),
    });
    owns.chain(drains).collect::<Vec<_>>().join(", ")
}
