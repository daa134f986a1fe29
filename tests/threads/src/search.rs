//! Runs a scenario with many seeds, and collects its checks.
//!
//! A failed check is recorded instead of panicking, because the driver catches the panics of work.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::env;
use std::panic::catch_unwind;

use crate::clock;
use crate::scheduler::{Laggards, Mode, preempt};

const MAX_TICKS: u32 = 4_000;

#[derive(Default)]
struct Checks {
    has_stalls: bool,
    count: u64,
    failed: BTreeSet<&'static str>,
}

thread_local!(static CHECKS: RefCell<Checks> = RefCell::default());

/// Runs the scenario with `SCALE` times this many seeds, or only with `SEED`. Panics at the first
/// failure.
pub fn search<F: Future + 'static>(count: u64, scenario: fn() -> F) {
    let all = 0..count * number("SCALE").unwrap_or(1);
    for seed in number("SEED").map_or(all, |seed| seed..seed + 1) {
        let mode = match seed % 10 {
            0 => Mode::Single,
            1 | 2 => Mode::Stalls,
            _ => Mode::Threads,
        };
        CHECKS.set(Checks { has_stalls: mode == Mode::Stalls, ..Checks::default() });
        let ended = catch_unwind(|| run(seed, mode, scenario));
        let Checks { count, failed, .. } = CHECKS.take();
        assert!(ended.is_ok(), "SEED={seed} ({mode:?}): a panic, a deadlock or a hang");
        assert!(failed.is_empty(), "SEED={seed} ({mode:?}): these checks fail: {failed:?}");
        assert!(count > 0, "SEED={seed} ({mode:?}): nothing was checked");
    }
}

/// Records a check that must hold whatever happens.
pub fn always(holds: bool, name: &'static str) {
    CHECKS.with_borrow_mut(|checks| {
        checks.count += 1;
        if !holds {
            checks.failed.insert(name);
        }
    });
}

/// Records a check that must hold unless threads stall.
pub fn expect(holds: bool, name: &'static str) {
    always(holds || CHECKS.with_borrow(|checks| checks.has_stalls), name);
}

fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, must be a whole number")))
}

fn run<F: Future + 'static>(seed: u64, mode: Mode, scenario: fn() -> F) {
    fastrand::seed(seed);
    clock::reset();
    let mut config = shuttle::Config::new();
    config.max_steps = shuttle::MaxSteps::FailAfter(20_000_000);
    config.failure_persistence = shuttle::FailurePersistence::None;
    config.stack_size = 1 << 18;
    config.silence_warnings = true;
    shuttle::Runner::new(Laggards::new(mode), config).run(move || {
        let scenario = shuttle::future::spawn_local(scenario());
        while !scenario.is_finished() {
            assert!(clock::now() < MAX_TICKS, "the scenario hangs");
            clock::advance();
            preempt();
        }
    });
}
