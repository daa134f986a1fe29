//! The README's loop around the pairs machine keeps tasks exclusive, and gets them done.

use std::time::Duration;

use n_and_i_core::{AttemptId, Failure, Instant, Machine, Output, Pair, Reply, ServerTime, Timing};
use n_and_i_sim::embedding::{LoopTest, PairsInput};

const TASKS: u16 = 6;

/// Call the closure with each request's result. Call it with `None` at the start, and at the
/// instant that it last returned.
fn worker(
    timing: Timing,
    now: impl Fn() -> Instant,
    register: impl Fn(AttemptId, Option<ServerTime>),
    write: impl Fn(Pair, i64),
) -> impl FnMut(Option<(AttemptId, Result<Reply, Failure>)>) -> Instant {
    let mut machine = Machine::new(timing, now());
    let mut timer = now();
    move |received| {
        // The machine rejects a late or invalid reply, and stays unchanged.
        match received {
            Some((attempt, Ok(reply))) => _ = machine.handle_reply(now(), attempt, reply),
            Some((attempt, Err(failure))) => _ = machine.handle_failure(now(), attempt, failure),
            None => machine.handle_timeout(now()),
        }
        while let Some(output) = machine.poll_output() {
            match output {
                Output::Register { attempt, not_after } => register(attempt, not_after),
                Output::ScheduleAt(instant) => timer = instant,
                Output::Yield(lease) => println!("the pair is {:?}", lease.share.pair()),
                Output::Expire(reason) => println!("the pair is gone: {reason:?}"),
                _ => {} // diagnostics
            }
        }
        // `Expire` arrives late if the process freezes, so ask before each job and each write.
        if let Some((pair, mut job)) = machine.begin_pair_job(now()) {
            println!("SELECT id FROM feeds WHERE id % {} = {}", pair.n(), pair.i());
            if machine.may_finish(now(), &mut job) {
                write(pair, job.token());
            }
        }
        timer
    }
}

#[test]
fn the_loop_passes_the_test_kit() {
    let config = n_and_i::Config::new("feeds", Duration::from_secs(5)).unwrap();
    let report = LoopTest::pairs(&config, TASKS).strict().run(|host| {
        let id = host.id();
        let (clock, network, storage) = (host.clone(), host.clone(), host.clone());
        let now = move || clock.now();
        let register = move |attempt, not_after| network.register(id, attempt, not_after);
        // `write` is one statement on all tasks of the pair, but the kit takes one task at a time.
        // Once time has passed in a call, further calls would count as a new statement.
        let write = move |pair: Pair, token| {
            let started = storage.now();
            for task in (0..TASKS).filter(|&task| pair.owns(task.into())) {
                if storage.now() > started {
                    break;
                }
                storage.write(task, token);
                storage.complete(task);
            }
        };
        let mut turn = worker(config.group().timing(), now, register, write);
        let mut due = host.now();
        move || {
            while let Some(input) = host.receive() {
                let received = match input {
                    PairsInput::Reply { attempt, reply } => (attempt, Ok(reply)),
                    PairsInput::Failure { attempt, failure } => (attempt, Err(failure)),
                    // This loop has no hand-offs, so it stops at once.
                    PairsInput::Shutdown => return None,
                    other => panic!("the loop has not asked for {other:?}"),
                };
                due = turn(Some(received));
            }
            // The kit also wakes the loop for each input. A call with `None` at such a time would
            // hide a closure that returns the wrong instant, or that needs such calls.
            if host.now() >= due {
                due = turn(None);
            }
            Some(due)
        }
    });
    let report = report.unwrap_or_else(|failure| panic!("{failure}"));
    assert!(report.completed > 0);
}
