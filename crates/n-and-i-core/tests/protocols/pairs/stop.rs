//! Checks what the machine outputs when it is stopped, and that it does nothing afterwards.

use n_and_i_core::{Failure, Instant, Output};

use super::support::{Worker, at, changes_in_words, counted};

#[test]
fn stopping_emits_a_change_only_if_the_worker_had_a_lease() {
    let started = Worker::start_at(400);
    let mut replied = Worker::start_at(400);
    replied.register_all([counted(1, None), counted(1, 3)]);
    let owner = Worker::settled();
    let mut renewing = Worker::settled();
    renewing.await_request();
    let mut expired = Worker::settled();
    expired.sleep_until(3_700);

    let cases: [(&str, Worker, u64, &[&str]); 6] = [
        ("just started", started, 410, &[]),
        ("before two replies agreed", replied, 1_410, &[]),
        ("owner", owner.clone(), 2_600, &["Stopped"]),
        ("owner that is registering", renewing, 3_510, &["Stopped"]),
        ("owner at the end of its lease", owner, 3_700, &["Expired"]),
        ("owned nothing any more", expired, 3_710, &[]),
    ];
    for (name, mut worker, stopped_at, changes) in cases {
        worker.take();
        worker.stop(at(stopped_at));
        assert_eq!(worker.take_changes_in_words(), changes, "{name}");
        assert!(worker.machine.is_stopped(), "{name}");
        assert_eq!(worker.machine.lease(), None, "{name}");
        assert_eq!(worker.machine.in_flight(), None, "{name}");
        assert_eq!(worker.machine.poll_timeout(), None, "{name}");
    }
}

#[test]
fn a_stopped_machine_does_nothing() {
    let mut worker = Worker::settled();
    let attempt = worker.await_request().attempt;
    worker.stop(at(3_510));
    worker.take();
    let before = worker.machine.clone();
    worker.machine.handle_leave(at(3_700));

    for now in [at(3_510), at(3_700), at(1_000_000), Instant::from_nanos(u64::MAX)] {
        worker.wake(now);
        worker.stop(now);
        let reply = counted(1, 3).reply(worker.server_time());
        worker.reject(|machine| machine.handle_reply(now, attempt, reply));
        worker.reject(|machine| machine.handle_failure(now, attempt, Failure::NotExecuted));
        assert_eq!(worker.take(), []);
        assert_eq!(worker.machine, before);
    }
}

#[test]
fn a_request_that_was_not_sent_yet_is_not_sent_after_stopping() {
    let mut worker = Worker::settled();
    worker.machine.handle_timeout(at(3_500));
    worker.stop(at(3_500));
    let outputs = worker.take();
    assert_eq!(changes_in_words(&outputs), ["Stopped"]);
    let left = |output: &Output| matches!(output, Output::Register { .. } | Output::ScheduleAt(_));
    assert!(!outputs.iter().any(left), "{outputs:?}");
}
