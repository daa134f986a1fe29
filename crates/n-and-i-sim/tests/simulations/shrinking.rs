//! Property tests over faults: `PROPTEST_RNG_SEED=n` tries other cases. A failure prints its case.
#![cfg(feature = "proptest")]

use n_and_i_core_support::effort::short_or_full;
use n_and_i_sim::{Fault, Faults, Scenario, Violation, any_faults};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

/// A clock that went back leaves counters that take some intervals to get over.
fn is_conflict(violation: Option<&Violation>) -> bool {
    !matches!(violation, None | Some(Violation::NotSettled { .. }))
}

fn config(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

proptest! {
    #![proptest_config(config(short_or_full(16, 768)))]

    #[test]
    fn no_mix_of_faults_causes_an_ownership_conflict(
        faults in any_faults(),
        partitions in proptest::option::of(1..100),
        workers in 1_usize..6,
        seed: u64,
    ) {
        let scenario = Scenario::new(workers, faults).with_partitions(partitions);
        let outcome = scenario.with_intervals(200).run(seed);
        prop_assert!(!is_conflict(outcome.violation.as_ref()), "{outcome:?}");
    }
}

#[test]
fn a_failing_case_shrinks_to_the_faults_that_matter() {
    let mut runner = TestRunner::new(config(256));
    // Pretend that a crash together with a flush were a failure.
    let both = |faults: &Faults| faults.rate(Fault::Crash) > 0.0 && faults.rate(Fault::Flush) > 0.0;
    let result = runner.run(&any_faults(), |faults| {
        prop_assert!(!both(&faults));
        Ok(())
    });
    let Err(TestError::Fail(_, smallest)) = result else { panic!("{result:?}") };
    assert_eq!(smallest.kinds().collect::<Vec<_>>(), [Fault::Crash, Fault::Flush]);
    assert!(!smallest.mixed_gaps);
}

/// Rebuilds faults from their printed form, by the steps in the guide to testing.
fn copy_printed_faults(printed: &str) -> Faults {
    let mut faults = Faults::none();
    for (name, value) in printed.lines().filter_map(|line| line.trim().split_once(": ")) {
        let value = value.trim_end_matches(',');
        match name {
            "mixed_gaps" => faults.mixed_gaps = value.parse().expect("a boolean"),
            "clock_rate" | "foreign" => assert_eq!(value.parse(), Ok(0.0), "{name}"),
            _ => {
                let fault = name.parse().expect("a fault");
                faults = faults.with(fault, value.parse().expect("a rate"));
            }
        }
    }
    faults
}

proptest! {
    #![proptest_config(config(16))]

    #[test]
    fn a_printed_case_replays_the_same_run(faults in any_faults(), seed: u64) {
        let copied = copy_printed_faults(&format!("{faults:#?}"));
        prop_assert_eq!(&copied, &faults);
        let trace = |faults| Scenario::new(2, faults).with_intervals(40).trace(seed);
        prop_assert_eq!(trace(copied), trace(faults));
    }
}
