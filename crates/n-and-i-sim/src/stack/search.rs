//! The tests that run the stack simulation over many seeds.

use super::ledger::{Coverage, WORKER_INTERVALS};
use super::release::OPERATIONS;
use super::sabotage::ACTS;
use super::{Run, simulate};
use crate::Fault;

/// How many failing seeds a search collects before it stops.
const MAX_FAILURES: usize = 5;

pub(super) fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, must be a whole number")))
}

/// Runs seed after seed until `usual_length` worker-intervals are simulated, and panics on a
/// violation. Returns the coverage, or `None` with `SEED` or `QUICK`.
///
/// These environment variables change the search:
///
/// - `WORKER_INTERVALS` sets the length, and `FIRST_SEED` the first seed.
/// - `SEED` prints the trace of one run instead.
/// - `QUICK=1` shortens the search. It then checks the guarantees, but cannot reach every fault and
///   event.
pub(super) fn search(usual_length: u64, simulate: impl Fn(u64, bool) -> Run) -> Option<Coverage> {
    if let Some(seed) = variable("SEED") {
        let run = simulate(seed, true);
        println!("{}", run.trace);
        assert_eq!(run.violation, None, "SEED={seed}");
        return None;
    }
    let is_quick = variable("QUICK") == Some(1);
    let length = variable("WORKER_INTERVALS").unwrap_or(if is_quick {
        usual_length / 25
    } else {
        usual_length
    });
    let mut coverage = Coverage::new();
    let mut failures = Vec::new();
    let first = variable("FIRST_SEED").unwrap_or(1);
    let mut seed = first;
    while coverage.get(WORKER_INTERVALS) < Some(&length) && failures.len() < MAX_FAILURES {
        let run = simulate(seed, false);
        failures.extend(run.violation.map(|violation| format!("SEED={seed}: {violation}")));
        for (name, count) in run.coverage {
            *coverage.entry(name).or_default() += count;
        }
        seed += 1;
    }
    println!("seeds {first}..{seed}: {coverage:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    if is_quick { None } else { Some(coverage) }
}

#[test]
fn generated_services_keep_the_guarantees() {
    let Some(coverage) = search(250_000, simulate) else { return };
    let faults = Fault::ALL.iter().map(|fault| fault.as_str());
    let operations = OPERATIONS.iter().map(|(name, _)| *name);
    let events = [
        "owner changes",
        "recoveries",
        "failures",
        "panics",
        "resumed in live()",
        "pauses while draining",
        "spawned",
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
        "plans beside 601fc46",
        "plans after a move for load",
        "plans after a move for failure",
    ];
    for name in faults.chain(operations).chain(ACTS.iter().map(|(name, _)| *name)).chain(events) {
        assert!(coverage.get(name) > Some(&0), "the search never reached {name:?}");
    }
}

#[test]
fn a_seed_determines_the_run() {
    for seed in variable("SEED").map_or(1..=4, |seed| seed..=seed) {
        let traced = simulate(seed, true);
        assert!(traced == simulate(seed, true), "SEED={seed}");
        assert_eq!(traced.coverage, simulate(seed, false).coverage, "SEED={seed}");
    }
}
