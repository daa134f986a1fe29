//! Counts the instructions that the core executes for each typical event of a worker, and fails if
//! one exceeds its budget. `.ci/run instructions` runs this program, with the release profile.
//!
//! With pairs, a registration takes about 1,680 instructions.

use std::hint::black_box;
use std::process::ExitCode;

use n_and_i_instructions::{Cycle, Operation, counted};

const REPETITIONS: u32 = 100;

/// [`Operation::budget`] says how to set a budget.
const OPERATIONS: [Operation; 6] = [
    event("registration", 1_730, || replay(Cycle::registration)),
    event("pair-changes", 1_930, || replay(Cycle::pair_changes)),
    event("pair-agrees", 1_830, || replay(Cycle::pair_agrees)),
    event("failure-and-retry", 2_310, || replay(Cycle::failure_and_retry)),
    event("expiry", 460, || replay(Cycle::expiry)),
    event("idle-wake-up", 185, || replay(Cycle::idle_wake_up)),
];

fn main() -> ExitCode {
    n_and_i_instructions::run(&OPERATIONS, env!("CARGO_TARGET_TMPDIR"))
}

const fn event(name: &'static str, budget: u32, run: fn()) -> Operation {
    Operation { name, run, repetitions: REPETITIONS, budget, baseline: None }
}

fn replay(record: fn() -> Cycle) {
    // A replay changes the machine, so each repetition needs its own.
    let mut cycles: Vec<Cycle> = (0..REPETITIONS).map(|_| record()).collect();
    counted(&mut || {
        for cycle in &mut cycles {
            cycle.run(|output| {
                black_box(output);
            });
        }
    });
}
