//! The tests that run the stack simulation with HTTP requests over many seeds.

use n_and_i_core_support::effort::seeds;

use super::network::{Defect, SharedNetwork};
use crate::random::Random;
use crate::tests::ledger::SharedLedger;
use crate::tests::search::search;
use crate::tests::{Run, simulate_on};

fn simulate(seed: u64, trace: bool, defect: Option<Defect>) -> Run {
    let ledger = SharedLedger::default();
    let network = SharedNetwork::new(&ledger, Random::new(seed).fork(), defect);
    simulate_on(&ledger, Some(network), seed, trace)
}

#[test]
fn forwarded_requests_keep_the_guarantees() {
    let Some(coverage) = search(4..=4, 6_000, |seed, trace| simulate(seed, trace, None)) else {
        return;
    };
    for name in [
        "local requests",
        "forwarded requests",
        "calm HTTP requests",
        "cancelled handlers",
        "requests that have not run",
        "requests in doubt",
        "failed uploads",
        "slow callers",
        "broken connections",
        "requests to reused addresses",
        "unreachable addresses",
    ] {
        assert!(coverage.get(name) > Some(&0), "the search never reached {name:?}");
    }
}

#[test]
#[ignore = "long search"]
fn each_injected_network_defect_causes_its_expected_violation() {
    for (defect, expected) in [
        (Defect::StripsRecipient, "wrong group"),
        (Defect::CallsResetRefused, "runs twice"),
        (Defect::CallsResetUnavailable, "false status"),
        (Defect::StaysDown, "not served: request"),
    ] {
        let violation = (1..=40).find_map(|seed| simulate(seed, false, Some(defect)).violation);
        let violation = violation.unwrap_or_else(|| panic!("{defect:?} is not caught"));
        assert!(violation.contains(expected), "{defect:?}: {violation}");
    }
}

#[test]
#[ignore = "long run in virtual time"]
fn a_seed_determines_the_run() {
    for seed in seeds(3..=3, 1..=3) {
        assert!(simulate(seed, true, None) == simulate(seed, true, None), "SEED={seed}");
    }
}
