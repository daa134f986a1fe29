//! A worker that is drained or shuts down (rules 12 and 14 in
//! `docs/internals/partitions-protocol.md`).

use std::time::Duration;

use n_and_i_core::partitions::{Diagnostic, Granted, Machine, Reason, Terms};
use n_and_i_core::{Instant, WorkerId};
use n_and_i_core_support::world::{INTERVAL, terms};

use super::scene::{Scene, owned};

const ROUND_TRIP: Duration = Duration::from_millis(100);

/// The two ways to announce a departure.
const ANNOUNCEMENTS: [fn(&mut Machine, Instant); 2] =
    [Machine::handle_announced_drain, Machine::handle_announced_leave];

/// Returns two members with two partitions each.
fn two_members() -> (Scene, Machine, Machine) {
    let (mut scene, mut first) = Scene::with_owner();
    let mut second = scene.start(2, terms(4), Duration::ZERO);
    scene.renew(&mut first);
    first.handle_finished(scene.now);
    scene.exchange(&mut first);
    scene.renew(&mut second);
    assert_eq!((owned(&first).len(), owned(&second).len()), (2, 2));
    (scene, first, second)
}

/// Answers the worker's next request after `ROUND_TRIP`.
fn answer(scene: &mut Scene, worker: &mut Machine) {
    let request = scene.poll_request(worker).expect("the worker must send a request at once");
    scene.wait(ROUND_TRIP);
    scene.deliver(worker, &request);
}

/// Returns how long the worker goes on working. The registry answers no further request.
fn works_for(scene: &mut Scene, worker: &mut Machine) -> Duration {
    let start = scene.now;
    while worker.giving().is_empty() {
        assert!(!owned(worker).is_empty());
        scene.sleep(worker);
    }
    assert_eq!(worker.lease(), None);
    scene.now.saturating_duration_since(start)
}

#[test]
fn a_worker_goes_on_for_a_quarter_interval_after_the_first_answer_to_its_announcement() {
    for announce in ANNOUNCEMENTS {
        let (mut scene, mut worker, _) = two_members();
        // The answer to an earlier request does not acknowledge the announcement.
        let renewal = scene.request(&mut worker);
        announce(&mut worker, scene.now);
        scene.deliver(&mut worker, &renewal);
        answer(&mut scene, &mut worker);
        // Neither a repeated announcement nor a later answer prolongs the wait.
        announce(&mut worker, scene.now);
        worker.handle_hurry(scene.now);
        answer(&mut scene, &mut worker);
        assert_eq!(ROUND_TRIP + works_for(&mut scene, &mut worker), INTERVAL / 4);
    }
}

#[test]
fn a_departing_worker_drains_at_once_if_it_is_alone_or_a_standby_inherits_its_place() {
    for announce in ANNOUNCEMENTS {
        let (mut scene, mut alone) = Scene::with_owner();
        announce(&mut alone, scene.now);
        assert_eq!(works_for(&mut scene, &mut alone), Duration::ZERO);

        let (mut scene, mut worker, _) = two_members();
        scene.start(3, terms(4), INTERVAL);
        announce(&mut worker, scene.now);
        answer(&mut scene, &mut worker);
        assert_eq!(works_for(&mut scene, &mut worker), Duration::ZERO);
    }
}

#[test]
fn a_worker_that_learns_that_it_was_the_last_member_waits_only_if_it_does_not_shut_down() {
    for (announce, wait) in ANNOUNCEMENTS.into_iter().zip([INTERVAL / 4, Duration::ZERO]) {
        let (mut scene, mut last, mut other) = two_members();
        other.handle_drain(scene.now);
        scene.exchange(&mut other);
        announce(&mut last, scene.now);
        answer(&mut scene, &mut last);
        assert_eq!(works_for(&mut scene, &mut last), wait);
    }
}

#[test]
fn an_unanswered_announcement_delays_the_drain_by_a_quarter_interval_or_until_the_drain_window() {
    for announce in ANNOUNCEMENTS {
        for (lease_left, wait) in [(INTERVAL, INTERVAL / 4), (INTERVAL / 10, INTERVAL / 10)] {
            let (mut scene, mut worker, _) = two_members();
            scene.wait((INTERVAL * 7 / 4).saturating_sub(lease_left));
            announce(&mut worker, scene.now);
            scene.wait(ROUND_TRIP);
            announce(&mut worker, scene.now);
            assert_eq!(ROUND_TRIP + works_for(&mut scene, &mut worker), wait);
        }
    }
}

#[test]
fn a_resume_cancels_an_announced_drain_but_not_an_announced_shutdown() {
    for (announce, stays) in ANNOUNCEMENTS.into_iter().zip([true, false]) {
        let (mut scene, mut worker, mut other) = two_members();
        announce(&mut worker, scene.now);
        answer(&mut scene, &mut worker);
        worker.handle_resume(scene.now);
        scene.renew_for(INTERVAL / 2, &mut [&mut worker, &mut other]);
        assert_eq!(worker.giving().is_empty(), stays);
        worker.handle_finished(scene.now);
        scene.exchange(&mut worker);
        assert_eq!(worker.is_stopped(), !stays);
    }
}

#[test]
fn a_worker_that_resumes_before_its_drain_is_acknowledged_gets_a_new_fencing_token() {
    let (mut scene, mut worker) = Scene::with_owner();
    let token = worker.lease().unwrap().token;
    // Without a plan, the answer to the drain would revoke the partitions anyway.
    worker.handle_plan(scene.now, Some(owned(&worker)));
    // The lease expires, but nobody evicts the worker, so the next answer lists its partitions.
    scene.wait(2 * INTERVAL);
    worker.handle_drain(scene.now);
    let (_, drain) = scene.await_request(&mut worker);
    worker.handle_resume(scene.now);
    scene.deliver(&mut worker, &drain);
    scene.exchange(&mut worker);
    assert!(worker.lease().unwrap().token > token);
}

#[test]
fn a_worker_that_shuts_down_during_a_request_leaves_no_record_that_blocks_other_terms() {
    for is_drained in [false, true] {
        let (mut scene, mut worker) = Scene::with_owner();
        if is_drained {
            worker.handle_drain(scene.now);
            worker.handle_finished(scene.now);
        }
        let request = scene.request(&mut worker);
        worker.handle_leave(scene.now);
        worker.handle_finished(scene.now);
        scene.deliver(&mut worker, &request);
        scene.exchange(&mut worker);
        assert!(worker.is_stopped());
        assert_eq!(scene.reports.last(), Some(&Diagnostic::HandedOver));
        assert_eq!(owned(&scene.start(2, terms(5), Duration::ZERO)).len(), 5);
    }
}

#[test]
fn a_worker_that_cannot_reach_the_registry_retries_its_release_and_stops_when_its_lease_expires() {
    let (mut scene, mut worker) = Scene::with_owner();
    let expiry = worker.leased_until();
    worker.handle_leave(scene.now);
    worker.handle_finished(scene.now);
    while !worker.is_stopped() {
        scene.sleep(&mut worker);
    }
    assert_eq!(scene.now, expiry);
    // Nothing restarts a stopped worker.
    let inputs = [
        Machine::handle_hurry,
        Machine::handle_drain,
        Machine::handle_resume,
        Machine::handle_leave,
    ];
    for input in inputs.into_iter().chain(ANNOUNCEMENTS) {
        input(&mut worker, scene.now);
        assert!(worker.is_stopped());
        assert_eq!((scene.poll_request(&mut worker), worker.poll_timeout()), (None, None));
    }
    assert!(!scene.reports.contains(&Diagnostic::HandedOver));
}

#[test]
fn a_worker_that_has_a_grant_but_no_lease_stops_as_soon_as_its_release_fails() {
    // The server hides data loss, so the grant and the lease await confirmation.
    let mut scene = Scene::with_free_partitions(None);
    let mut worker = scene.start(2, terms(4), Duration::ZERO);
    worker.handle_leave(scene.now);
    let (_, release) = scene.await_request(&mut worker);
    worker.handle_failure(scene.now, release.number, false);
    assert!(worker.is_stopped());
}

#[test]
fn a_drained_worker_stays_drained_when_its_lease_expires() {
    let (mut scene, mut worker) = Scene::with_owner();
    scene.wait(INTERVAL);
    worker.handle_drain(scene.now);
    while !worker.giving().is_empty() {
        scene.sleep(&mut worker);
        scene.poll_request(&mut worker);
    }
    assert_eq!(scene.reasons, [Reason::Drained]);
}

#[test]
fn a_draining_worker_that_claims_its_partitions_after_data_loss_does_not_stay_a_member() {
    let (mut scene, mut worker) = Scene::with_owner();
    worker.handle_drain(scene.now);
    scene.table = None;
    scene.exchange(&mut worker);
    assert_eq!((worker.giving().len(), scene.table.unwrap().members()), (4, 0));
}

#[test]
fn a_worker_with_nothing_to_hand_over_does_not_wait_to_shut_down() {
    let (mut scene, _) = Scene::with_owner();
    let mut answered = scene.start(2, terms(4), Duration::ZERO);
    answered.handle_announced_leave(scene.now);
    scene.exchange(&mut answered);

    let mut cut_off = scene.start(3, terms(4), Duration::ZERO);
    cut_off.handle_leave(scene.now);
    cut_off.handle_failure(scene.now, cut_off.in_flight().unwrap(), false);

    let mut new = Machine::new(WorkerId::from_u128(4), terms(4), scene.now, INTERVAL, INTERVAL);
    new.handle_leave(scene.now);
    assert_eq!([answered, cut_off, new].map(|worker| worker.is_stopped()), [true; 3]);
}

#[test]
fn a_shutdown_or_a_stop_ends_the_wait_after_an_announcement() {
    for end in [Machine::handle_leave, Machine::handle_stop] {
        let (mut scene, mut worker, _) = two_members();
        worker.handle_announced_leave(scene.now);
        answer(&mut scene, &mut worker);
        end(&mut worker, scene.now);
        assert_eq!(worker.poll_timeout().is_none(), worker.is_stopped());
        worker.handle_finished(scene.now);
        scene.exchange(&mut worker);
        assert_eq!((worker.is_stopped(), worker.poll_timeout()), (true, None));
    }
}

#[test]
fn a_departing_worker_uses_only_the_partitions_in_its_record() {
    let (mut scene, mut worker, _) = two_members();
    let kept = owned(&worker).lowest(1);
    worker.handle_announced_drain(scene.now);
    let (_, request) = scene.await_request(&mut worker);
    let granted = Granted { partitions: kept.clone(), token: 1 };
    scene.deliver_changed(&mut worker, &request, |renewed| renewed.has = Some(granted));
    assert_eq!(owned(&worker), kept);
}

/// Returns the only worker of a group, which is drained and has released its partitions.
fn drained() -> (Scene, Machine) {
    let (mut scene, mut worker) = Scene::with_owner();
    worker.handle_drain(scene.now);
    worker.handle_finished(scene.now);
    scene.exchange(&mut worker);
    (scene, worker)
}

#[test]
fn a_drained_worker_pauses_for_five_to_twenty_intervals_while_other_workers_are_refused() {
    for (interval, longer) in [(INTERVAL / 5, INTERVAL), (2 * INTERVAL, 2 * INTERVAL)] {
        let refused = Terms::new(interval, 4).unwrap();
        let (mut scene, mut worker) = drained();
        let mut pauses = Vec::new();
        for id in 2..100 {
            let (delay, request) = scene.await_request(&mut worker);
            if delay > INTERVAL {
                assert!(scene.reports.contains(&Diagnostic::FallsSilent { refused, delay }));
                pauses.push(delay);
            }
            // Each refused worker asks only once, so none takes over.
            scene.start(id, refused, Duration::ZERO);
            scene.deliver(&mut worker, &request);
        }
        assert_eq!(pauses[..4], [5, 10, 20, 20].map(|intervals| intervals * longer));
    }
}

#[test]
fn a_drained_worker_does_not_pause_while_it_drains_or_while_a_member_may_work() {
    let (alone, mut draining) = Scene::with_owner();
    draining.handle_drain(alone.now);
    let (in_group, mut idle, _) = two_members();
    idle.handle_drain(in_group.now);
    idle.handle_finished(in_group.now);
    // After data loss, the registry may not know its members yet.
    let (mut recovering, mut first_back) = drained();
    recovering.table = None;
    recovering.renew(&mut first_back);
    first_back.handle_hurry(recovering.now);
    for (mut scene, mut worker) in [(alone, draining), (in_group, idle), (recovering, first_back)] {
        scene.start(3, terms(5), Duration::ZERO);
        scene.exchange(&mut worker);
        assert!(scene.await_request(&mut worker).0 <= INTERVAL / 4);
    }
}

#[test]
fn a_drained_worker_whose_name_was_taken_asks_every_720_intervals_and_never_takes_over() {
    let (mut scene, mut worker) = drained();
    scene.table = None;
    scene.start(2, terms(5), Duration::ZERO);
    scene.renew(&mut worker);
    for _ in 0..2 {
        let (pause, request) = scene.await_request(&mut worker);
        scene.deliver(&mut worker, &request);
        assert_eq!((pause, scene.table.as_ref().unwrap().terms()), (720 * INTERVAL, terms(5)));
    }
    worker.handle_resume(scene.now);
    scene.exchange(&mut worker);
    assert_eq!(owned(&worker).len(), 4);
}
