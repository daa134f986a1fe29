//! Edge cases of the old worker's side.

use n_and_i_core::{Machine, News, Timing};

use super::{AWAITED, NOT_AWAITED, announce_at, leaving_at, question, rebalancing, revoke_at};
use crate::pairs::support::{INTERVAL, Worker, at, counted, millis, pair};

#[test]
fn a_repeated_shutdown_changes_nothing() {
    let mut worker = leaving_at(2_600, AWAITED);
    let draining = worker.machine.clone();
    worker.input_at(2_700, Machine::handle_leave);
    assert_eq!(worker.machine, draining);
}

#[test]
fn a_worker_that_was_frozen_beyond_its_lease_stops_at_once_without_a_hand_off() {
    let mut member = Worker::settled();
    member.input_at(3_700, Machine::handle_leave);
    assert_eq!(member.take_changes_in_words(), ["Expired"]);
    let mut draining = leaving_at(2_600, AWAITED);
    draining.await_request();
    draining.drained_at(3_700);
    for worker in [member, draining] {
        assert_eq!((worker.machine.is_stopped(), worker.machine.left()), (true, None));
    }
}

#[test]
fn a_drain_report_before_the_shutdown_has_revoked_the_tasks_stops_without_a_hand_off() {
    let mut announcing = Worker::settled();
    announce_at(&mut announcing, 3_100);
    for mut worker in [announcing, leaving_at(3_100, NOT_AWAITED)] {
        assert_eq!(worker.drained_at(3_110), None);
        assert!(worker.machine.is_stopped());
        assert_eq!(worker.take_changes_in_words(), ["Stopped"]);
    }
}

#[test]
fn a_draining_worker_reports_no_drain_deadline_once_its_lease_has_expired() {
    let mut worker = leaving_at(2_600, AWAITED);
    worker.sleep_until(3_699);
    assert!(worker.machine.drain_until().is_some());
    worker.sleep_until(3_700);
    assert_eq!(worker.machine.drain_until(), None);
}

#[test]
fn a_worker_without_peers_does_not_wait_for_a_successor_to_start() {
    let mut worker = Worker::start_at(400);
    worker.register_all([counted(0, 1); 3]);
    let attempt = announce_at(&mut worker, 3_100);
    worker.answer_at(3_100, attempt, News::Announced { is_awaited: NOT_AWAITED });
    assert_eq!(worker.take_changes_in_words(), ["Stopped"]);
}

#[test]
fn after_begin_leaving_one_drain_report_also_covers_an_earlier_rebalance() {
    let mut worker = rebalancing();
    worker.input_at(3_600, Machine::begin_leaving);
    let attempt = question(&mut worker).expect("it announces that");
    worker.answer_at(3_600, attempt, News::Announced { is_awaited: AWAITED });
    assert!(worker.drained_at(3_700).is_some());
}

#[test]
fn a_repeated_begin_leaving_does_not_hand_off_tasks_that_still_run() {
    let mut worker = leaving_at(2_600, AWAITED);
    worker.input_at(2_700, Machine::begin_leaving);
    assert_eq!(worker.machine.left(), None);
    assert!(worker.drained_at(2_800).is_some());
}

/// With only the latest pair, the successor would get tasks that other workers still own.
#[test]
fn a_place_that_is_left_during_a_rebalance_has_both_pairs_and_the_latest_comes_first() {
    let mut worker = rebalancing();
    worker.input_at(3_550, Machine::handle_drained);
    revoke_at(&mut worker, 3_600);
    let place = worker.clone().drained_at(3_700).expect("a place").place;
    assert_eq!(place.share.pairs(), [pair(1, 4), pair(1, 3)]);

    // The group shrinks again, which renews the same share.
    worker.register(counted(1, 3));
    let place = worker.drained_at(4_600).expect("a place").place;
    assert_eq!(place.share.pairs(), [pair(1, 3), pair(1, 4)]);
}

#[test]
fn a_drained_worker_takes_another_turn_only_if_turns_are_closer_than_polls() {
    // With this gap, the turns of eight workers are exactly one poll apart.
    let timing = Timing::new(millis(INTERVAL), 0.25).unwrap();
    for (replicas, leaves_at_once) in [(8, true), (9, false)] {
        let mut worker = Worker::of(Machine::new(timing, at(400)), 400);
        worker.register_all([counted(4, replicas); 3]);
        revoke_at(&mut worker, 2_600);
        assert_eq!(worker.drained_at(3_490).is_some(), leaves_at_once, "{replicas}");
    }
}
