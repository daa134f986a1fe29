//! The tests that run the stack simulation over many seeds.

use std::ops::RangeInclusive;

use n_and_i_core_support::effort::{Effort, chosen_seed, number, scaled, seeds};

use super::ledger::{Coverage, SharedLedger, WORKER_INTERVALS};
use super::release::OPERATIONS;
use super::sabotage::ACTS;
use super::spawning::Variant;
use super::{Run, simulate, simulate_on};
use crate::Fault;

/// How many failing seeds a search collects before it stops.
const MAX_FAILURES: usize = 5;

/// Runs seed after seed until they add up to `full_length` worker-intervals, and returns the
/// coverage. Panics on a violation.
///
/// A short search runs only `short_seeds`, which are chosen to be cheap. They cannot reach every
/// fault and event, so it returns no coverage. These environment variables also change the search:
///
/// - `WORKER_INTERVALS` sets another length, and `FIRST_SEED` another start.
/// - `SEED` prints the trace of one run instead.
pub(super) fn search(
    short_seeds: RangeInclusive<u64>,
    full_length: u64,
    simulate: impl Fn(u64, bool) -> Run,
) -> Option<Coverage> {
    search_until(short_seeds, full_length, |_| false, simulate)
}

/// Like [`search`], but a medium search ends as soon as its coverage `is_enough`.
fn search_until(
    short_seeds: RangeInclusive<u64>,
    full_length: u64,
    is_enough: impl Fn(&Coverage) -> bool,
    simulate: impl Fn(u64, bool) -> Run,
) -> Option<Coverage> {
    if let Some(seed) = chosen_seed() {
        let run = simulate(seed, true);
        println!("{}", run.trace);
        assert_eq!(run.violation, None, "SEED={seed}");
        return None;
    }
    let length = number("WORKER_INTERVALS");
    let first = number("FIRST_SEED");
    let effort = Effort::chosen();
    if effort == Effort::Short && length.is_none() && first.is_none() {
        for seed in short_seeds {
            assert_eq!(simulate(seed, false).violation, None, "SEED={seed}");
        }
        return None;
    }
    let may_end_early = effort != Effort::Full && length.is_none();
    let length = length.unwrap_or(scaled(full_length));
    let mut coverage = Coverage::new();
    let mut failures = Vec::new();
    let first = first.unwrap_or(1);
    let mut seed = first;
    while coverage.get(WORKER_INTERVALS) < Some(&length) && failures.len() < MAX_FAILURES {
        let run = simulate(seed, false);
        failures.extend(run.violation.map(|violation| format!("SEED={seed}: {violation}")));
        for (name, count) in run.coverage {
            *coverage.entry(name).or_default() += count;
        }
        seed += 1;
        if may_end_early && is_enough(&coverage) {
            break;
        }
    }
    println!("seeds {first}..{seed}: {coverage:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    Some(coverage)
}

#[test]
fn generated_services_keep_the_guarantees() {
    let faults = Fault::ALL.iter().map(|fault| fault.as_str());
    let operations = OPERATIONS.iter().map(|(name, _)| *name);
    let events = [
        "owner changes",
        "recoveries",
        "failures",
        "panics",
        "clean-ups",
        "pauses while draining",
        "spawned",
        "drains beside next() with pairs",
        "drains beside next() with partitions",
        "singletons",
        "added tasks",
        "changed tasks",
        "removed tasks",
        "failed loads",
        "reloads",
        "permits",
        "writes",
        "expired guards",
        "served states",
        "unsaved states",
        "late saves",
        "calm requests",
        "settled lookups",
        "jobs at a limit",
        "absurd loads",
        "drains",
        "refused drains",
        "resumes",
        "kept drained workers",
        "dead planners",
        "plans with weights",
        "plans without loss detection",
        "plans after a move for load",
        "plans after a move for failure",
    ];
    let acts = ACTS.iter().map(|(name, _)| *name);
    let names: Vec<_> = faults.chain(operations).chain(acts).chain(events).collect();
    let unreached = |coverage: &Coverage| -> Vec<_> {
        names.iter().copied().filter(|&name| coverage.get(name) <= Some(&0)).collect()
    };
    // A move for failure and a late save each occur in only one seed of fifty, and any change of the
    // driver can shift those seeds. So a medium search goes on while it has missed an event.
    let is_enough = |coverage: &Coverage| {
        coverage.get(WORKER_INTERVALS) >= Some(&200_000) && unreached(coverage).is_empty()
    };
    let Some(coverage) = search_until(1..=1, 500_000, is_enough, simulate) else { return };
    let unreached = unreached(&coverage);
    assert!(unreached.is_empty(), "the search never reached {unreached:?}");
}

/// Runs one seed, in which every process has the spawning loop.
fn simulate_spawning(seed: u64, trace: bool, variant: Variant) -> Run {
    let ledger = SharedLedger::default();
    ledger.lock().spawning = Some(variant);
    simulate_on(&ledger, None, seed, trace)
}

#[test]
fn jobs_spawned_from_a_next_loop_are_exclusive() {
    // In these seeds, the broken variant overlaps with partitions and with pairs.
    search(4..=5, 5_000, |seed, trace| simulate_spawning(seed, trace, Variant::Correct));
}

#[test]
#[ignore = "long search"]
fn calling_finished_while_spawned_jobs_still_run_is_caught_as_two_owners() {
    for sharing in ["pairs", "partitions"] {
        let is_caught = (1..=100).any(|seed| {
            let run = simulate_spawning(seed, false, Variant::CallsFinished);
            let Some(violation) = run.violation else { return false };
            println!("seed {seed}: {violation}");
            // The violation says how each of the two owners shares the tasks.
            violation.contains("two owners") && violation.matches(sharing).count() == 2
        });
        assert!(is_caught, "no overlap is found with {sharing}");
    }
}

#[test]
fn a_seed_determines_the_run() {
    for seed in seeds(3..=3, 1..=4) {
        let traced = simulate(seed, true);
        assert!(traced == simulate(seed, true), "SEED={seed}");
        assert_eq!(traced.coverage, simulate(seed, false).coverage, "SEED={seed}");
    }
}
