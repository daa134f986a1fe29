//! Counts the instructions that the core executes for each typical event of a worker, with
//! Valgrind's Callgrind. The counts do not depend on the machine's load. `.ci/run instructions`
//! checks the limits.

#![expect(missing_docs, reason = "of what gungraun's macros make")]

use std::hint::black_box;

use gungraun::{
    Callgrind, EventKind, LibraryBenchmarkConfig, library_benchmark, library_benchmark_group, main,
};
use n_and_i_performance_core::Cycle;

/// The limits are what Rust 1.95 needs on x86-64, plus 10 %. If another compiler needs more, set
/// them to its counts plus 10 %.
fn at_most(instructions: u64) -> LibraryBenchmarkConfig {
    let mut callgrind = Callgrind::with_args(["cache-sim=no"]);
    callgrind.hard_limits([(EventKind::Ir, instructions)]);
    LibraryBenchmarkConfig::default().tool(callgrind).clone()
}

// The cycle is boxed, so that moving it in and out adds nothing to the count.
#[library_benchmark(setup = Box::new)]
#[bench::registration(args = (Cycle::registration()), config = at_most(1_270))]
#[bench::pair_changes(args = (Cycle::pair_changes()), config = at_most(1_440))]
#[bench::pair_agrees(args = (Cycle::pair_agrees()), config = at_most(1_370))]
#[bench::failure_and_retry(args = (Cycle::failure_and_retry()), config = at_most(1_870))]
#[bench::expiry(args = (Cycle::expiry()), config = at_most(375))]
#[bench::idle_wake_up(args = (Cycle::idle_wake_up()), config = at_most(150))]
fn core(mut cycle: Box<Cycle>) -> Box<Cycle> {
    cycle.run(|output| {
        black_box(output);
    });
    cycle
}

library_benchmark_group!(name = all, benchmarks = core);
main!(library_benchmark_groups = all);
