//! When a drain of the whole worker is refused, cancelled or left incomplete.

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
