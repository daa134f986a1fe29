//! Workers of each release since `869f397`, with their planners and drivers, share a balanced
//! group with current workers.
//!
//! `SEARCHES=1 tests/run` builds the workers with the crates of those commits.

mod fleet;
mod output;

use std::time::Duration;

use fleet::{Build, Fleet, Store};

/// Runs a scenario. `Fleet` asserts exclusivity, and each wait asserts that all partitions are served under a plan.
fn run(store: Store, scenario: impl Fn(&mut Fleet)) {
    let mut fleet = Fleet::new(store, Duration::from_secs(1));
    scenario(&mut fleet);
    fleet.stop();
}

#[test]
#[ignore = "long run in real time"]
fn the_program_follows_weights_and_drains() {
    run(Store::Redis, |fleet| {
        let light = fleet.start(Build::Current, 1);
        let heavy = fleet.start(Build::Current, 3);
        fleet.wait_for_loads();
        fleet.wait_until("the weights count", |counts| counts[&heavy] > counts[&light]);
        drain_and_resume(fleet, heavy);
    });
}

#[test]
#[ignore = "long run in real time"]
fn embedders_balance_by_load_look_owners_up_and_drain() {
    run(Store::Redis, |fleet| {
        let one = fleet.start(Build::CurrentEmbedded, 1);
        let other = fleet.start(Build::CurrentEmbedded, 1);
        fleet.heat_one_partition();
        // Both are embedders, so one of them has planned this. By count, each would have six.
        fleet.wait_until("the load counts", |counts| counts.values().any(|count| *count <= 3));
        fleet.wait_for_lookups(one);
        drain_and_resume(fleet, other);
        fleet.replace(other, Build::CurrentLimited);
        fleet.wait_until("an embedder and a driver share the group", |_| true);
        fleet.wait_for_lookups(one);
    });
}

#[test]
fn an_embedder_and_a_driver_keep_their_limits() {
    run(Store::Redis, |fleet| {
        fleet.start_with_limit(Build::CurrentEmbedded, 3);
        fleet.start_with_limit(Build::CurrentLimited, 5);
        fleet.wait_for_limits();
        fleet.start_with_limit(Build::CurrentLimited, 6);
        fleet.wait_for_limits();
    });
}

fn drain_and_resume(fleet: &Fleet, worker: usize) {
    fleet.set_drained(worker, true);
    fleet.wait_until("the worker is drained", |counts| counts[&worker] == 0);
    fleet.set_drained(worker, false);
    fleet.wait_until("the worker has resumed", |counts| counts[&worker] > 0);
}

/// Replaces three workers one by one, and then replaces their successors in the same way.
fn upgrade_and_roll_back(fleet: &mut Fleet, released: Build) {
    let mut workers = [1, 1, 4].map(|weight| fleet.start(released, weight));
    fleet.wait_for_loads();
    for build in [Build::Current, released] {
        for index in 0..workers.len() {
            workers[index] = fleet.replace(workers[index], build);
            // Sharing by count would give each worker four.
            fleet.wait_until("the weights count", |counts| counts[&workers[2]] > 4);
            if index == 0 {
                fleet.wait_for_loads();
                drain_and_resume(fleet, workers[0]);
                drain_and_resume(fleet, workers[1]);
            }
        }
    }
}

/// Upgrades and rolls back at an interval that outlasts the stalls of a busy machine.
fn upgrade_and_roll_back_without_a_pause(store: Store, released: Build) {
    let mut fleet = Fleet::new(store, Duration::from_secs(8));
    let mut workers = [1, 2].map(|weight| fleet.start(released, weight));
    fleet.wait_until("the group has settled", |_| true);
    for build in [Build::Current, released] {
        for worker in &mut workers {
            *worker = fleet.replace(*worker, build);
            fleet.wait_until("the successor works", |counts| counts[worker] > 0);
        }
    }
    fleet.assert_undisturbed();
    fleet.stop();
}

/// Breaks a worker of the `outgoing` version in a mixed group. The `incoming` version then inherits the failover's plan.
fn fail_over_and_replace(fleet: &mut Fleet, outgoing: Build, incoming: Build) {
    let broken = fleet.start(outgoing, 1);
    let healthy = fleet.start(outgoing, 1);
    let survivor = fleet.start(incoming, 1);
    fleet.wait_until("all have work", |counts| counts.values().all(|count| *count > 0));
    fleet.break_work(broken);
    fleet.wait_until("the work has left the broken worker", |counts| counts[&broken] == 0);
    fleet.replace(healthy, incoming);
    fleet.wait_until("the healthy worker is replaced", |_| true);
    fleet.kill(broken);
    fleet.wait_until("the broken worker is evicted", |_| true);
    fleet.replace(survivor, incoming);
    fleet.wait_until("the incoming version plans alone", |_| true);
}

/// Upgrades and rolls back a group whose limits leave three partitions unowned. Halfway through each
/// rollout, a further worker of the incoming version takes those, and leaves again.
fn upgrade_and_roll_back_with_limits(fleet: &mut Fleet, released: Build) {
    let mut workers = [2, 7].map(|limit| fleet.start_with_limit(released, limit));
    fleet.wait_for_limits();
    for build in [Build::CurrentLimited, released] {
        workers[0] = fleet.replace(workers[0], build);
        fleet.wait_for_limits();
        let further = fleet.start_with_limit(build, 4);
        fleet.wait_for_limits();
        fleet.shut_down(further);
        workers[1] = fleet.replace(workers[1], build);
        fleet.wait_for_limits();
    }
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn limits_hold_through_an_upgrade_and_a_rollback_on_redis() {
    run(Store::Redis, |fleet| upgrade_and_roll_back_with_limits(fleet, Build::OfE2be5b0));
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn limits_hold_through_an_upgrade_and_a_rollback_on_postgres() {
    run(Store::Postgres, |fleet| upgrade_and_roll_back_with_limits(fleet, Build::OfE2be5b0));
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn limits_hold_through_an_upgrade_from_bbe39788_and_a_rollback() {
    run(Store::Redis, |fleet| upgrade_and_roll_back_with_limits(fleet, Build::OfBbe39788));
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn an_upgrade_from_bb351fdb_and_a_rollback_pause_nobody_on_postgres() {
    upgrade_and_roll_back_without_a_pause(Store::Postgres, Build::OfBb351fdb);
}

macro_rules! mixed_groups {
    ($module:ident, $released:expr) => {
        mod $module {
            use super::*;

            #[test]
            #[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
            fn an_upgrade_and_a_rollback_keep_the_group_balanced_on_redis() {
                run(Store::Redis, |fleet| upgrade_and_roll_back(fleet, $released));
            }

            #[test]
            #[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
            fn an_upgrade_and_a_rollback_keep_the_group_balanced_on_postgres() {
                run(Store::Postgres, |fleet| upgrade_and_roll_back(fleet, $released));
            }

            #[test]
            #[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
            fn an_upgrade_and_a_rollback_pause_nobody() {
                upgrade_and_roll_back_without_a_pause(Store::Redis, $released);
            }

            // A store does not interpret failure reports, so each direction runs on one store.
            #[test]
            #[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
            fn work_leaves_a_broken_released_worker_during_an_upgrade() {
                run(Store::Postgres, |fleet| {
                    fail_over_and_replace(fleet, $released, Build::Current);
                });
            }

            #[test]
            #[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
            fn work_leaves_a_broken_current_worker_during_a_rollback() {
                run(Store::Redis, |fleet| fail_over_and_replace(fleet, Build::Current, $released));
            }
        }
    };
}

mixed_groups!(release_869f397, Build::Of869f397);
mixed_groups!(release_e2be5b0, Build::OfE2be5b0);
mixed_groups!(release_bbe39788, Build::OfBbe39788);
mixed_groups!(release_bb351fdb, Build::OfBb351fdb);
mixed_groups!(release_7358a4d9, Build::Of7358a4d9);
