//! Rule 9: after a step of the server's clock, a worker owns nothing for two intervals.

use n_and_i_core::{Diagnostic, Failure, Output};

use super::support::{Counted, INTERVAL, Worker, at, changes_in_words, counted, in_millis};

fn saw_step(outputs: &[Output]) -> bool {
    let is_step =
        |output: &Output| matches!(output, Output::Report(Diagnostic::ClockStepped { .. }));
    outputs.iter().any(is_step)
}

#[test]
fn a_clock_step_is_detected_only_beyond_round_trips_plus_a_quarter_of_the_gap() {
    let at_once = (counted(1, None), counted(1, 3));
    // Between the readings of the server's clock at 400 and 1,500, the worker can only tell
    // that at least 1,000 ms (500 to 1,500) and at most 1,150 ms (400 to 1,550) passed.
    let slow = (counted(1, None).inward(100), counted(1, 3).inward(50));
    // Counted at 600 and 1,800; between 1,000 (600 to 1,600) and 1,400 ms (400 to 1,800).
    let slow_there = (counted(1, None).outward(200), counted(1, 3).outward(200));
    let cases = [
        (at_once, 0, false),
        (at_once, 50_000, false),
        (at_once, 50_001, true),
        (at_once, -50_000, false),
        (at_once, -50_001, true),
        (slow, 100_000, false),
        (slow, 100_001, true),
        (slow, -150_000, false),
        (slow, -150_001, true),
        (slow_there, 250_000, false),
        (slow_there, 250_001, true),
        (slow_there, -250_000, false),
        (slow_there, -250_001, true),
    ];
    for ((first, second), micros, stepped) in cases {
        let mut worker = Worker::start_at(400);
        worker.register(first);
        worker.step_server_micros(micros);
        worker.register(second);
        assert_eq!(saw_step(&worker.take()), stepped, "{micros} µs, {first:?}, {second:?}");
    }
}

#[test]
fn a_slow_answer_does_not_hide_a_later_clock_step() {
    for (micros, stepped) in [(50_000, false), (50_001, true), (-50_000, false), (-50_001, true)] {
        let mut worker = Worker::start_at(400);
        worker.register_all([counted(1, None), counted(1, 3).outward(150).inward(100)]);
        worker.step_server_micros(micros);
        worker.register(counted(1, 3));
        assert_eq!(saw_step(&worker.take()), stepped, "{micros} µs");
    }
}

#[test]
fn a_suspend_is_not_mistaken_for_a_clock_step() {
    let mut worker = Worker::settled();
    worker.await_request();
    worker.take();
    // Ten minutes pass on both clocks.
    worker.wake(at(3_500 + 600_000));
    worker.register(counted(1, None));
    assert!(!saw_step(&worker.take()));
}

#[test]
fn a_clock_step_ends_the_lease_and_pauses_the_worker_for_two_intervals() {
    // The lease was granted by a request of 2,500; the step shows in a reply at 3,500.
    let prompt = counted(1, 3);
    let slow_back = counted(1, 3).inward(100);
    let cases: [(&str, i64, Counted, u64); 6] = [
        ("forwards", 5_000, prompt, 5_500),
        ("backwards", -3_000, prompt, 5_500),
        ("forwards within the interval", 400, prompt, 6_100),
        // In the next two cases, two replies already agree at 5,200, before the wait is over.
        ("forwards and out of phase", 5_300, prompt, 6_200),
        ("backwards and out of phase", -2_700, prompt, 6_200),
        // The wait of two intervals starts when the reply arrives, at 3,600. So the replies that
        // agree at 5,500 are 100 ms too early.
        ("seen late", 5_000, slow_back, 6_500),
    ];
    for (name, by, reply, owned_from) in cases {
        let mut worker = Worker::settled();
        worker.step_server(by);
        worker.register(reply);
        let outputs = worker.take();
        assert!(saw_step(&outputs), "{name}");
        assert_eq!(changes_in_words(&outputs), ["ClockStepped"], "{name}");
        assert_eq!(owned_again(&mut worker), owned_from, "{name}");
    }
}

#[test]
fn a_second_clock_step_restarts_the_wait_of_two_intervals() {
    for second in [5_000, -5_000] {
        let mut worker = Worker::settled();
        worker.step_server(5_000);
        worker.register(counted(1, 3));
        worker.step_server(second);
        worker.register(counted(1, 3));
        assert_eq!(owned_again(&mut worker), 4_500 + 2_000, "{second}");
    }
}

#[test]
fn a_clock_step_is_detected_from_the_server_time_in_a_too_late_error() {
    let mut worker = Worker::settled();
    worker.step_server(5_000);
    worker.await_request();
    let server_time = worker.server_time();
    worker.fail_after(0, Failure::TooLate { at: server_time });
    let outputs = worker.take();
    assert!(saw_step(&outputs));
    assert_eq!(changes_in_words(&outputs), ["ClockStepped"]);

    // Retried at 3,625, then in the turns at 4,500 and 5,500.
    assert_eq!(owned_again(&mut worker), 5_500);
    assert!(!saw_step(&worker.take()), "a step is seen once");
}

/// Keeps registering as 1 of 3, and returns the time at which the worker gets its next lease.
fn owned_again(worker: &mut Worker) -> u64 {
    first_lease(worker, counted(1, 3))
}

/// Keeps registering with this `reply`, and returns the time at which the worker gets a lease.
fn first_lease(worker: &mut Worker, reply: Counted) -> u64 {
    for _ in 0..10 {
        assert_eq!(worker.machine.lease(), None);
        worker.register(reply);
        if worker.machine.lease().is_some() {
            return in_millis(worker.now);
        }
    }
    panic!("never granted");
}

/// A new worker cannot detect a clock step just before its first reply. With a small gap, it could
/// get a lease little more than an interval later, while a worker with a wide gap still holds a
/// lease on the same tasks from before the step. So it waits for one and a half intervals, plus an
/// allowance for a fast clock: 1,575 ms.
#[test]
fn a_new_worker_owns_nothing_for_one_and_a_half_intervals() {
    // The worker is 0 of 3, whose turn is at phase 300. After its first registration at `phase`, it
    // registers at 1,300, 2,300 and 3,300.
    for (phase, owned_from) in [(400, 2_300), (725, 2_300), (726, 3_300), (999, 3_300)] {
        let mut worker = Worker::start_at(phase);
        assert_eq!(first_lease(&mut worker, counted(0, 3)), owned_from, "{phase}");
    }
}

/// The server's clock may have stepped at any moment before it counted the new worker, and another
/// worker may have renewed its lease just before that step.
#[test]
fn a_slow_first_request_does_not_shorten_the_wait_of_a_new_worker() {
    let owner = Worker::settled();
    let drain_until = owner.machine.lease().expect("it owns").drain_until;
    let longest_drain = in_millis(drain_until) - in_millis(owner.request.sent);

    let mut worker = Worker::start_at(720);
    worker.register(counted(0, 3).outward(190));
    let counted_at = in_millis(worker.now);
    let owned_from = first_lease(&mut worker, counted(0, 3));
    assert!(owned_from >= counted_at + longest_drain, "{owned_from}");
}

/// Three registrations can take little more than an interval, so starting over is not enough.
#[test]
fn a_clock_step_during_an_outage_pauses_the_worker_for_two_intervals() {
    let mut worker = Worker::settled();
    for _ in 0..3 {
        worker.fail_after(10, Failure::Unknown);
    }
    // The server's clock leaps to just before the end of an interval.
    worker.step_server(5_450);
    worker.register(counted(1, 3));
    let stepped_by = in_millis(worker.now);
    assert!(owned_again(&mut worker) >= stepped_by + 2 * INTERVAL);
}

#[test]
fn tolerated_drift_never_adds_up_to_a_step() {
    for drift in [-10, 10] {
        // No later round trip is as short as those with which the worker has settled.
        let mut worker = Worker::settled();
        for _ in 0..20 {
            worker.step_server(drift);
            worker.register(counted(1, 3).inward(1));
        }
        assert_eq!(worker.take_changes_in_words(), [""; 0], "{drift} ms per interval");
    }
}

#[test]
fn slow_first_and_latest_answers_do_not_hide_a_clock_step() {
    let mut worker = Worker::start_at(400);
    let slow = counted(1, 3).outward(150).inward(100);
    worker.register_all([slow, counted(1, 3), slow]);
    worker.step_server(60);
    worker.register(counted(1, 3));
    assert!(saw_step(&worker.take()));
}
