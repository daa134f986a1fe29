//! Tests that the cost of a simulation grows linearly with the number of workers. The tests count
//! the operations that could make it quadratic.
//!
//! The table shows the CPU times of `n-and-i simulate --intervals 52`, a run that has one storm (a
//! period with faults) of all kinds of fault. The times come from a debug build, so only their
//! ratios matter:
//!
//! | workers | 10 | 100 | 1,000 |
//! |---|---|---|---|
//! | pairs | 0.014 s | 0.08 s | 0.6 s |
//! | `--partitions 251` | 0.05 s | 0.46 s | 4.2 s |

use std::cell::Cell;
use std::thread::LocalKey;

use crate::{Faults, Scenario};

type Counter = LocalKey<Cell<u64>>;

thread_local! {
    /// Counts the copies of the whole store. Each takes time in proportion to the size of the
    /// group.
    pub(crate) static STORE_COPIES: Cell<u64> = const { Cell::new(0) };
    /// Comparisons of a new claim with another claim, or with a bound on several.
    pub(crate) static COMPARISONS: Cell<u64> = const { Cell::new(0) };
}

const SEED: u64 = 1;

pub(crate) fn count(counter: &'static Counter) {
    counter.set(counter.get() + 1);
}

/// Returns the count of a run with one storm.
fn measure(counter: &'static Counter, scenario: Scenario) -> u64 {
    counter.set(0);
    let outcome = scenario.with_intervals(52).allow_unsettled().run(SEED);
    assert_eq!(outcome.violation, None, "seed {SEED}");
    counter.get()
}

#[test]
fn simulating_ten_times_the_workers_copies_the_store_at_most_three_times_as_often() {
    let [small, large] = [10, 100].map(|workers| {
        measure(&STORE_COPIES, Scenario::new(workers, Faults::all()).with_partitions(251))
    });
    assert!(small > 0 && large <= 3 * small, "seed {SEED}: {small} and {large} copies");
}

#[test]
fn the_overlap_check_for_pairs_needs_at_most_20_comparisons_per_worker() {
    for workers in [50, 500] {
        let comparisons = measure(&COMPARISONS, Scenario::new(workers, Faults::all()));
        let budget = 20 * u64::try_from(workers).unwrap();
        assert!((1..=budget).contains(&comparisons), "seed {SEED}: {comparisons} for {workers}");
    }
}
