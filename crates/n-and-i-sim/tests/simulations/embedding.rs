//! The test kit for embedders: it passes correct loops, and names the mistake in wrong ones.

mod keys;
mod misuse;
mod pairs;
mod partitions;
mod redis_worker;

use n_and_i_sim::embedding::{Failure, Problem, Report};

/// Asserts that a test has failed with this problem, and that its message has the advice.
#[track_caller]
fn assert_caught(result: Result<Report, Failure>, problem: Problem, advice: &str) -> Failure {
    let failure = result.expect_err("the kit must catch the mistake");
    println!("{failure}");
    assert_eq!(failure.problem(), problem);
    assert!(failure.to_string().contains(advice), "the message must have {advice:?}");
    failure
}

/// Returns the number of cases for a correct loop. The kit always starts at seed 1, so with `SEED`
/// the chosen case is the last one.
fn cases(count: u64) -> u64 {
    *crate::support::seeds(count).end()
}
