//! When a drain of the whole worker is refused, cancelled or left incomplete.

use n_and_i_core::partitions::ViewVersion;

use super::*;

#[test]
fn a_worker_that_is_shutting_down_cannot_be_drained() {
    let mut scene = Scene::with(1);
    let _hold = scene.hold(0, 1);
    scene.workers[0].handle_leave(scene.now);
    scene.run(INTERVAL);
    assert!(!scene.workers[0].is_stopped());
    assert_eq!(scene.workers[0].handle_drain(scene.now, true), Err(DrainError::Stopped));
}

#[test]
fn the_standby_of_the_only_member_is_not_the_last_worker() {
    let mut scene = Scene::with(1);
    scene.start(settings().with_standby(INTERVAL * 10));
    scene.run(INTERVAL);
    assert_eq!(scene.workers[1].handle_drain(scene.now, false), Ok(()));
    scene.run(INTERVAL * 12);
    assert!(scene.workers[1].is_drained());
}

#[test]
fn a_drain_that_a_forced_stop_interrupts_is_not_reported_as_completed() {
    let mut scene = Scene::with(1);
    let _hold = scene.hold(0, 1);
    scene.drain(0);
    scene.run(INTERVAL);
    scene.workers[0].handle_stop(scene.now);
    scene.run(INTERVAL);
    assert_eq!(scene.drain_steps(), [DrainStep::Started]);
    assert!(!scene.workers[0].is_drained());
}

/// An old PostgreSQL schema counts the drained worker's own vacancy as a member for a while.
#[test]
fn on_an_outdated_schema_a_drain_is_cancelled_only_if_no_member_is_left_within_an_interval() {
    for (deserted_after, is_cancelled) in [(INTERVAL / 2, true), (INTERVAL * 2, false)] {
        let mut scene = Scene::with(2);
        scene.workers.truncate(1);
        let _holds = scene.hold_all(0);
        let deserted_at = scene.now.saturating_add(deserted_after);
        scene.workers[0].handle_drain(scene.now, false).unwrap();
        while scene.now < deserted_at.saturating_add(INTERVAL) {
            let (request, answer) = scene.intercept_renewal();
            let Answer::Renewed(mut renewed) = answer else { panic!("{answer:?}") };
            renewed.version = Some(ViewVersion::outdated_schema());
            renewed.members = u32::from(scene.now < deserted_at);
            let answer = Answer::Renewed(renewed);
            scene.workers[0].handle_dated_answer(scene.now, request.number, answer);
        }
        assert_eq!(scene.drain_steps().contains(&DrainStep::Cancelled), is_cancelled);
    }
}
