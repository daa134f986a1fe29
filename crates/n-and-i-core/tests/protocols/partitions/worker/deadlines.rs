//! The deadlines on which an embedder's timers rely, to cancel work before its partition moves.

use n_and_i_core::partitions::Diagnostic as LeaseEvent;

use super::*;

#[test]
fn the_shortenings_counter_changes_when_a_drain_or_stop_moves_a_deadline_earlier() {
    let short_drains = settings().with_drain_timeout(INTERVAL / 4);
    let revoke: fn(&mut Scene) = |scene| scene.drain(0);
    let stop: fn(&mut Scene) = |scene| scene.workers[0].handle_stop(scene.now);
    for event in [revoke, stop] {
        let mut scene = Scene::default();
        scene.start(short_drains.clone());
        scene.run(INTERVAL * 4);
        // With a hold on each partition, none is released at once.
        let holds = scene.hold_all(0);
        let timer = scene.workers[0].finish_by(&holds[0]);
        let shortenings = scene.workers[0].shortenings();
        event(&mut scene);
        assert!(scene.workers[0].finish_by(&holds[0]) < timer);
        assert_ne!(scene.workers[0].shortenings(), shortenings);
    }
}

#[test]
fn a_release_changes_the_shortenings_counter_only_if_it_cuts_off_an_open_hold() {
    let mut scene = Scene::with(1);
    let mut holds = scene.hold_all(0);
    let overdue = holds.pop().unwrap();
    scene.drain(0);
    let shortenings = scene.workers[0].shortenings();
    for hold in holds {
        scene.workers[0].end_hold(scene.now, hold);
        scene.run(Duration::ZERO);
    }
    assert_eq!(scene.workers[0].machine().giving().len(), 1);
    assert_eq!(scene.workers[0].shortenings(), shortenings);

    scene.run(DRAIN_TIMEOUT);
    assert_eq!(scene.workers[0].finish_by(&overdue), Instant::ORIGIN);
    assert_ne!(scene.workers[0].shortenings(), shortenings);
}

#[test]
fn a_new_lease_does_not_reopen_the_drain_window_of_an_expired_one() {
    let mut scene = Scene::with(1);
    let assignment = scene.workers[0].assignment().unwrap();
    let window = scene.workers[0].open_drain_window(scene.now, &assignment, DRAIN_TIMEOUT);
    scene.run(INTERVAL / 2);
    assert!(scene.workers[0].drain_window_deadline(window) > scene.now);

    scene.drops_leases = true;
    scene.run(INTERVAL * 2);
    scene.drops_leases = false;
    scene.run(INTERVAL);
    assert_eq!(scene.owned(0).len(), PARTITIONS.into());
    assert!(scene.workers[0].drain_window_deadline(window) < scene.now);
}

#[test]
fn an_answer_that_arrives_just_after_the_expiry_does_not_reopen_a_drain_window() {
    let mut scene = Scene::with(1);
    let assignment = scene.workers[0].assignment().unwrap();
    let window = scene.workers[0].open_drain_window(scene.now, &assignment, DRAIN_TIMEOUT);
    let expiry = assignment.lease().drain_until;
    scene.drops_leases = true;
    scene.run_until(just_before(expiry));
    let request = scene.dropped.pop().unwrap();
    let answer = scene.answer(&request);

    // This one input both ends the lease and begins the next.
    scene.workers[0].handle_answer(expiry, request.number, answer);
    let is_renewed = |output: &Output| {
        matches!(output, Output::Report(Diagnostic::Lease(LeaseEvent::Renewed { .. })))
    };
    assert!(outputs(&mut scene.workers[0]).iter().any(is_renewed));
    assert!(scene.workers[0].drain_window_deadline(window) <= expiry);
}

#[test]
fn a_drain_window_closes_before_any_of_its_partitions_is_released() {
    let mut scene = Scene::with(1);
    let assignment = scene.workers[0].assignment().unwrap();
    let _holds = scene.hold_all(0);
    scene.drain(0);
    let released_at = scene.now.saturating_add(DRAIN_TIMEOUT);
    for (pause, is_open) in [(DRAIN_TIMEOUT.saturating_sub(INTERVAL), true), (INTERVAL, false)] {
        scene.run(pause);
        let window = scene.workers[0].open_drain_window(scene.now, &assignment, DRAIN_TIMEOUT);
        let deadline = scene.workers[0].drain_window_deadline(window);
        assert!(deadline <= released_at);
        assert_eq!(deadline > scene.now, is_open);
    }
}

#[test]
fn before_a_revocation_a_deadline_or_a_drain_window_is_at_most_one_drain_timeout_away() {
    let mut scene = Scene::default();
    scene.start(settings().with_drain_timeout(INTERVAL / 4));
    scene.run(INTERVAL * 4);
    let (now, hold) = (scene.now, scene.hold(0, 1));
    let worker = &mut scene.workers[0];
    let window = worker.open_drain_window(now, &worker.assignment().unwrap(), INTERVAL);
    assert_eq!(worker.drain_window_deadline(window), now.saturating_add(INTERVAL / 4));
    assert_eq!(worker.deadline(now, &hold), now.saturating_add(INTERVAL / 4));
}

#[test]
fn a_drain_that_starts_with_an_old_reading_of_the_clock_keeps_a_promised_deadline() {
    let mut scene = Scene::default();
    scene.start(settings().with_drain_timeout(INTERVAL / 4));
    scene.run(INTERVAL * 4);
    let (old, hold) = (scene.now, scene.hold(0, 1));
    let worker = &mut scene.workers[0];
    let promised = worker.deadline(old.saturating_add(INTERVAL / 8), &hold);
    // Another job has read its clock earlier, but gets the lock later.
    _ = worker.deadline(old, &hold);
    worker.handle_drain(old, true).unwrap();
    assert_eq!(worker.finish_by(&hold), promised);
}

#[test]
fn the_drain_of_other_partitions_does_not_shorten_a_drain_window() {
    let mut scene = Scene::with(1);
    let holds = scene.hold_all(0);
    scene.start(settings());
    while scene.owned(0).len() == holds.len() {
        scene.run(INTERVAL / 4);
    }
    let kept = scene.workers[0].assignment().unwrap();
    scene.run(DRAIN_TIMEOUT.saturating_sub(INTERVAL / 2));
    let window = scene.workers[0].open_drain_window(scene.now, &kept, INTERVAL);
    assert_eq!(scene.workers[0].drain_window_deadline(window), scene.now.saturating_add(INTERVAL));
}
