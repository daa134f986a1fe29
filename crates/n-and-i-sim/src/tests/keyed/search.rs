//! The tests that run the stack simulation with `KeyedState` over many seeds.

use n_and_i_core_support::effort::seeds;

use super::{Defect, SharedDatabase};
use crate::random::Random;
use crate::tests::ledger::SharedLedger;
use crate::tests::search::search;
use crate::tests::{Run, simulate_on};

fn simulate(seed: u64, trace: bool, defect: Option<Defect>) -> Run {
    let ledger = SharedLedger::default();
    ledger.lock().database = Some(SharedDatabase::new(Random::new(seed).fork(), defect));
    simulate_on(&ledger, None, seed, trace)
}

#[test]
fn each_key_is_linearizable() {
    let Some(coverage) = search(1..=1, 50_000, |seed, trace| simulate(seed, trace, None)) else {
        return;
    };
    for name in [
        "acknowledged updates",
        "rejected updates",
        "failed updates",
        "updates in doubt",
        "updates cancelled after their closure",
        "updates that are stored as their lease ends",
        "closures that panic",
        "calm updates",
        "calm reads",
        "calm watches",
        "reads behind the storage",
        "reads after `unload`",
        "watched changes",
        "ended watches",
        "database outages",
        "loads of unchanged keys",
        "reloads that a save overtakes",
        "calls of `load_many`",
        "shared saves",
        "conflicts",
        "fenced late saves",
        "saves that land after an exit",
        "saves that land in a freeze",
        "saves that land after a failure or timeout",
        "saves that land after their own worker's reload",
        "saves that land after the next owner's load",
        "saves that land in a freeze after the next owner's load",
    ] {
        assert!(coverage.get(name) > Some(&0), "the search never reached {name:?}");
    }
}

#[test]
#[ignore = "long search"]
fn each_injected_service_bug_causes_its_expected_violation() {
    for (defect, expected) in [
        (Defect::AcknowledgesBeforeSave, "not stored"),
        (Defect::NoVersionCheck, "lost write"),
        (Defect::IgnoresLease, "stale answer"),
    ] {
        let caught = (1..=400).find_map(|seed| {
            let violation = simulate(seed, false, Some(defect)).violation?;
            println!("{defect:?}, seed {seed}: {violation}");
            if violation.contains(expected) { Some(seed) } else { None }
        });
        assert!(caught.is_some(), "{defect:?} is not caught as {expected:?}");
    }
}

#[test]
#[ignore = "long run in virtual time"]
fn a_seed_determines_the_run() {
    for seed in seeds(1..=1, 1..=3) {
        assert!(simulate(seed, true, None) == simulate(seed, true, None), "SEED={seed}");
    }
}
