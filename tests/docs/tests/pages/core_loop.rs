//! The README's loop around the pairs machine keeps tasks exclusive, and gets them done.

use std::time::Duration;

use n_and_i_core::{AttemptId, Instant, Machine, Output, Pair, ServerTime};
use n_and_i_sim::embedding::{LoopTest, PairsInput};

const TASKS: u16 = 6;

/// Run this when `timer` is due, and after you pass a reply to `machine.handle_reply`.
fn turn(
    machine: &mut Machine,
    timer: &mut Instant,
    now: impl Fn() -> Instant,
    register: impl Fn(AttemptId, Option<ServerTime>),
    write: impl Fn(Pair, i64),
) {
    machine.handle_timeout(now());
    while let Some(output) = machine.poll_output() {
        match output {
            Output::Register { attempt, not_after } => register(attempt, not_after),
            Output::ScheduleAt(instant) => *timer = instant,
            Output::Yield(lease) => println!("the pair is {:?}", lease.share.pair()),
            Output::Expire(reason) => println!("the pair is gone: {reason:?}"),
            _ => {} // diagnostics
        }
    }
    // `Expire` arrives late if the process freezes, so ask before each job and each write.
    let Some((pair, mut job)) = machine.begin_pair_job(now()) else { return };
    println!("SELECT id FROM feeds WHERE id % {} = {}", pair.n(), pair.i());
    if machine.may_finish(now(), &mut job) {
        write(pair, job.token());
    }
}

#[test]
fn the_readme_quotes_the_tested_loop() {
    let source = include_str!("core_loop.rs");
    let (_, from_turn) = source.split_once("/// Run this").unwrap();
    let (turn, _) = from_turn.split_once("\n#[test]").unwrap();
    let readme = include_str!("../../../../README.md");
    assert!(readme.contains(turn), "README.md must have the function `turn` of this file");
}

#[test]
fn the_loop_passes_the_test_kit() {
    let config = n_and_i::Config::new("feeds", Duration::from_secs(5)).unwrap();
    let report = LoopTest::pairs(&config, TASKS).strict().run(|host| {
        let mut id = host.id();
        let mut timer = host.now();
        let mut machine = Machine::new(config.group().timing(), host.now());
        move || {
            while let Some(input) = host.receive() {
                // This loop has no hand-offs, so it stops at once.
                if matches!(input, PairsInput::Shutdown) {
                    return None;
                }
                input.apply(&mut machine, &mut id, host.now());
            }
            // `write` is one statement on all tasks of the pair, but the kit takes one task at a
            // time. Once time has passed in a call, further calls would count as a new statement.
            let write = |pair: Pair, token| {
                let started = host.now();
                for task in (0..TASKS).filter(|&task| pair.owns(task.into())) {
                    if host.now() > started {
                        break;
                    }
                    host.write(task, token);
                    host.complete(task);
                }
            };
            let register = |attempt, not_after| host.register(id, attempt, not_after);
            turn(&mut machine, &mut timer, || host.now(), register, write);
            Some(timer)
        }
    });
    let report = report.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(report.completed > 0);
}
