//! The tests that run the overload simulation over many seeds.

use n_and_i_core_support::effort::{medium_or_full, seeds};

use super::case::{Case, Trigger};
use super::simulate;
use crate::tests::search::search;

#[test]
fn the_service_recovers_from_every_overload_trigger() {
    let length = medium_or_full(3_000, 10_000);
    let Some(coverage) = search(2..=2, length, |seed, _| simulate(&Case::generate(seed))) else {
        return;
    };
    let events = [
        "overloaded calls",
        "cancelled calls",
        "updates in doubt",
        "shared loads",
        "conflicts",
        "reports of failing work",
        "queries that outlast their call",
        "saves that land after a timeout",
        "seconds with a stranded connection",
    ];
    for name in Trigger::ALL.map(Trigger::recovery).into_iter().chain(events) {
        assert!(coverage.get(name) > Some(&0), "the search never reached {name:?}");
    }
}

/// Shows that each trigger alone is strong enough to start an outage.
#[test]
#[ignore = "long search"]
fn each_overload_trigger_causes_an_outage_in_a_service_without_overload_protection() {
    for trigger in Trigger::ALL {
        let expected = match trigger {
            Trigger::LockedRow => "no service beside a locked row",
            _ => "no recovery",
        };
        let cases = (1..=120).map(Case::generate);
        let mut cases =
            cases.filter(|case| matches!(case.triggers[..], [(only, _)] if only == trigger));
        let is_caught = cases.any(|case| {
            let run = simulate(&Case { limits_calls: false, shares_loads: false, ..case });
            println!("{trigger:?}, seed {}: {:?}", case.seed, run.violation);
            run.violation.is_some_and(|violation| violation.contains(expected))
        });
        assert!(is_caught, "{trigger:?} is not caught as {expected:?}");
    }
}

#[test]
#[ignore = "long run in virtual time"]
fn a_seed_determines_the_run() {
    for seed in seeds(2..=2, 1..=2) {
        let case = Case::generate(seed);
        assert!(simulate(&case) == simulate(&case), "SEED={seed}");
    }
}
