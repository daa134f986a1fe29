//! Restarts, plans and drains in a group without other faults.

use std::time::Duration;

use crate::world::{INTERVAL, Store, World};

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(50);

/// Returns settled groups with 24 partitions. Each has run a little longer than the one before, so
/// that a test's event hits different phases of the renewals and eviction sweeps.
fn groups<S: Store>(workers: usize) -> impl Iterator<Item = World<S>> {
    let bare_percent = 0;
    groups_with(workers, bare_percent)
}

/// Like `groups`, but this percentage of the workers run a bare `Machine` instead of a `Worker`. A
/// test can give a plan directly only to a bare `Machine`.
fn groups_with<S: Store>(workers: usize, bare_percent: u64) -> impl Iterator<Item = World<S>> {
    (0..S::PHASES).map(move |phase| {
        println!("phase {phase}");
        let seed = 1;
        let partitions = 24;
        let mut world = World::calm(seed, partitions);
        world.bare_percent = bare_percent;
        let mut world = world.settle(workers);
        world.run(INTERVAL * 2 * phase / S::PHASES);
        world
    })
}

/// Runs the group, and asserts throughout that the workers' partition counts are acceptable.
#[track_caller]
fn watch<S: Store>(world: &mut World<S>, time: Duration, accepts: impl Fn(&[u32]) -> bool) {
    for _ in 0..time.as_millis() / STEP.as_millis() {
        world.run(STEP);
        assert!(accepts(&world.owned()), "{:?}", world.owned());
    }
}

fn stop<S: Store>(world: &mut World<S>, worker: usize) {
    world.leave(worker);
    world.finish(worker);
}

/// Starts six workers within two seconds. None may exceed twice its share.
fn start_six<S: Store>(world: &mut World<S>) {
    let is_bounded = |owned: &[u32]| owned.iter().all(|&count| count <= 8);
    for _ in 0..6 {
        world.start();
        watch(world, SECOND * 2 / 5, is_bounded);
    }
    watch(world, INTERVAL * 5, is_bounded);
    world.assert_settled();
}

pub fn a_restart_after_a_crash_leaves_the_others_alone<S: Store>() {
    for mut world in groups::<S>(3) {
        world.crash(1);
        world.run(SECOND);
        world.start();
        watch(&mut world, INTERVAL * 17 / 8, |owned| owned[..2] == [8, 8]);
        assert_eq!((world.owned(), world.moved), (vec![8; 3], 8));
    }
}

pub fn a_standby_joins_a_healthy_group_at_its_timeout<S: Store>() {
    for mut world in groups::<S>(3) {
        world.start();
        // Wait for the standby timeout, the standby's next poll, and the members' next renewal.
        world.run(INTERVAL * 3 / 2 + INTERVAL / 16 + INTERVAL / 4);
        assert_eq!(world.owned()[..3], [6; 3]);
    }
}

pub fn a_cold_start_overloads_nobody<S: Store>() {
    for mut world in groups::<S>(6) {
        let mut workers = 1..;
        // Each case has the seconds between two stops, and the seconds before the first restart.
        // The last case's pause lets the table expire.
        let cases = [(0, 4), (0, 2), (1, 4), (0, 20)];
        // Real stores are slow and have `PHASES` = 1, so they run only the first case.
        for (stagger, pause) in cases.into_iter().take(S::PHASES as usize) {
            for worker in workers.by_ref().take(6) {
                world.run(SECOND * stagger);
                stop(&mut world, worker);
            }
            world.run(SECOND * pause);
            start_six(&mut world);
        }
        workers.take(6).for_each(|worker| world.crash(worker));
        world.run(SECOND * 4);
        start_six(&mut world);
    }
    let seed = 1;
    let partitions = 24;
    start_six(&mut World::<S>::calm(seed, partitions));
}

pub fn a_lone_worker_soon_owns_everything_after_a_cold_start<S: Store>() {
    for (workers, wait) in [(1, STEP), (3, INTERVAL * 3 / 4 + STEP)] {
        for mut world in groups::<S>(workers) {
            (1..=workers).for_each(|worker| stop(&mut world, worker));
            world.run(SECOND * 4);
            world.start();
            world.run(wait);
            assert_eq!(world.owned(), [24]);
        }
    }
}

pub fn a_group_follows_a_plan_through_data_loss_and_shares_by_count_once_it_ends<S: Store>() {
    let bare_percent = 100;
    for mut world in groups_with::<S>(3, bare_percent) {
        for (worker, planned) in [(1, "0-19"), (2, "20-99"), (3, "")] {
            world.plan(worker, Some(planned.parse().unwrap()));
            world.finish(worker);
        }
        world.run(INTERVAL / 8);
        world.requests = 0;
        watch(&mut world, INTERVAL, |owned| owned == [20, 4, 0]);
        assert!(world.requests <= 3 * 5, "{} requests", world.requests);
        world.lose_data();
        watch(&mut world, INTERVAL * 3, |owned| owned == [20, 4, 0]);
        (1..=3).for_each(|worker| world.plan(worker, None));
        world.run(INTERVAL * 4);
        world.assert_settled();
    }
}

pub fn a_drained_worker_owns_nothing_until_it_resumes<S: Store>() {
    for mut world in groups::<S>(3) {
        world.drain(1);
        // The worker goes on for its notice period. The others get its partitions at their next
        // poll.
        world.run(INTERVAL / 4 + STEP);
        world.finish(1);
        world.run(INTERVAL / 16 + STEP);
        watch(&mut world, INTERVAL, |owned| owned == [0, 12, 12]);
        world.lose_data();
        watch(&mut world, INTERVAL * 3, |owned| owned == [0, 12, 12]);
        world.resume(1);
        world.run(INTERVAL * 4);
        world.assert_settled();

        world.start();
        world.run(SECOND);
        world.drain(2);
        world.run(STEP);
        world.finish(2);
        world.run((INTERVAL / 8).saturating_sub(STEP));
        assert_eq!(world.owned(), [8, 0, 8, 8]);
        world.leave(2);
        watch(&mut world, INTERVAL, |owned| owned == [8; 3]);
    }
}
