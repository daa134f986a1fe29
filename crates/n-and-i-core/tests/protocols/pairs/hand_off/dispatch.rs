//! Failures, timeouts and late answers, whose effect depends on the request and on the phase.

use n_and_i_core::{Diagnostic, Failure, Machine, News};

use super::{
    AWAITED, NO_PLACE, NOT_AWAITED, REFUSAL, announce_at, poll_after, question, registers,
    standby_from,
};
use crate::pairs::support::{Worker, at, counted, server};

/// Fails the request in flight, without handling earlier deadlines.
fn fail_at(worker: &mut Worker, now: u64, failure: Failure) {
    let attempt = worker.machine.in_flight().expect("a request");
    worker.input_at(now, |machine, now| machine.handle_failure(now, attempt, failure).unwrap());
}

/// Returns a former standby that has sent a registration at 4,540. After a little drift, its lease
/// ends at 4,700 and its index only at 4,740.
fn member_whose_index_outlasts_its_lease() -> Worker {
    let (mut worker, _) = standby_from(400);
    poll_after(&mut worker, Failure::NotExecuted);
    worker.register_all([counted(1, None), counted(1, 3), counted(1, 3)]);
    worker.step_server(-40);
    worker.register(counted(1, 3));
    worker.await_request();
    worker.take();
    worker
}

#[test]
fn an_announcement_that_hangs_until_the_turn_is_repeated_after_the_registration() {
    let mut worker = Worker::settled();
    announce_at(&mut worker, 3_400);
    worker.sleep_until(3_500);
    assert!(registers(&mut worker));
    worker.register(counted(1, 3));
    assert!(question(&mut worker).is_some());
}

#[test]
fn a_hand_off_survives_one_failed_announcement() {
    for failure in [Failure::NotExecuted, Failure::Unknown, Failure::Repeatable] {
        let mut worker = Worker::settled();
        announce_at(&mut worker, 2_600);
        fail_at(&mut worker, 2_610, failure);
        let repeat = question(&mut worker).expect("the announcement must be repeated");
        worker.answer_at(2_620, repeat, News::Announced { is_awaited: AWAITED });
        let left = worker.drained_at(2_700).expect("a place");
        assert_eq!(left.announced, server(2_620), "{failure:?}");
    }
}

#[test]
fn a_hand_off_survives_one_announcement_that_times_out() {
    let mut worker = Worker::settled();
    let first = announce_at(&mut worker, 2_600);
    worker.sleep_until(2_850);
    let repeat = question(&mut worker).expect("the announcement must be repeated");
    assert_ne!(repeat, first);
    worker.answer_at(2_860, repeat, News::Announced { is_awaited: AWAITED });
    assert!(worker.drained_at(2_900).is_some());
}

#[test]
fn a_worker_stops_without_a_hand_off_if_the_repeated_announcement_fails_too() {
    let mut worker = Worker::settled();
    announce_at(&mut worker, 2_600);
    fail_at(&mut worker, 2_610, Failure::NotExecuted);
    fail_at(&mut worker, 2_620, Failure::NotExecuted);
    assert!(worker.machine.is_stopped() && worker.machine.left().is_none());
}

#[test]
fn a_repeated_announcement_does_not_delay_the_turn() {
    let mut worker = Worker::settled();
    announce_at(&mut worker, 3_100);
    worker.sleep_until(3_350);
    assert!(question(&mut worker).is_some());
    worker.sleep_until(3_500);
    assert!(registers(&mut worker));
}

#[test]
fn an_announcement_is_not_repeated_once_the_lease_has_run_out() {
    // The turn moves from 3,300 to 4,700, but the lease lasts only until 4,500.
    let mut worker = Worker::start_at(400);
    worker.register_all([counted(0, None), counted(0, 3), counted(0, 3), counted(2, 3)]);
    announce_at(&mut worker, 4_400);
    fail_at(&mut worker, 4_550, Failure::Unknown);
    assert!(worker.machine.is_stopped());
}

#[test]
fn after_a_refused_announcement_a_worker_tries_one_registration() {
    let mut worker = Worker::settled();
    announce_at(&mut worker, 2_500);
    fail_at(&mut worker, 2_500, REFUSAL);
    assert_eq!(worker.await_request().sent, at(2_625));
    // The registration times out before the lease ends.
    worker.sleep_until(3_625);
    assert!(worker.machine.is_stopped());
}

#[test]
fn an_answer_that_does_not_fit_the_announcement_stops_the_worker() {
    let mut worker = Worker::settled();
    let attempt = announce_at(&mut worker, 2_600);
    worker.answer_at(2_610, attempt, NO_PLACE);
    assert!(worker.machine.is_stopped() && worker.machine.left().is_none());
}

#[test]
fn the_answer_to_an_announcement_ends_a_lease_that_has_run_out() {
    // The turn moves from 3,300 to 4,700, but the lease lasts only until 4,500.
    let mut worker = Worker::start_at(400);
    worker.register_all([counted(0, None), counted(0, 3), counted(0, 3), counted(2, 3)]);
    let attempt = announce_at(&mut worker, 4_400);
    worker.answer_at(4_550, attempt, News::Announced { is_awaited: NOT_AWAITED });
    assert_eq!(worker.machine.lease(), None);
}

#[test]
fn a_leaving_worker_waits_for_a_retry_only_while_its_lease_runs() {
    for (now, stops) in [(4_690, false), (4_710, true)] {
        let mut worker = member_whose_index_outlasts_its_lease();
        worker.input_at(4_600, Machine::handle_leave);
        fail_at(&mut worker, now, Failure::NotExecuted);
        assert_eq!(worker.machine.is_stopped(), stops, "{now}");
    }
}

#[test]
fn a_refused_member_registers_again_only_while_its_index_is_valid() {
    // The next request follows 125 later.
    for (refused, has_index) in [(4_600, true), (4_620, false)] {
        let mut worker = member_whose_index_outlasts_its_lease();
        fail_at(&mut worker, refused, REFUSAL);
        worker.await_request();
        assert_eq!(registers(&mut worker), has_index, "{refused}");
    }
}

#[test]
fn the_end_of_a_poll_withdraws_an_earlier_failure_that_the_caller_has_not_read() {
    let (mut answered, attempt) = standby_from(0);
    answered.machine.handle_failure(at(0), attempt, REFUSAL).unwrap();
    answered.machine.handle_timeout(at(125));
    let poll = answered.machine.in_flight().expect("it polls");
    let mut failed = answered.clone();

    answered.answer_at(130, poll, NO_PLACE);
    fail_at(&mut failed, 130, Failure::Unknown);
    for report in [answered.take_reports(), failed.take_reports()].concat() {
        assert!(!matches!(report, Diagnostic::RegistrationFailed { .. }), "{report:?}");
    }
}
