//! Workers of `869f397`, with its planner and driver, share a balanced group with current workers.
//!
//! Both run the program `balanced-worker`. `.ci/run releases` builds it with the crates of `869f397`, and runs the
//! ignored tests.
#![cfg(unix)]

mod fleet;
mod output;

use std::time::Duration;

use fleet::{Fleet, Store, Version};
use n_and_i_test_support::retry_after_stall;

/// Runs a scenario. `Fleet` asserts exclusivity, and each wait asserts that all partitions are served under a plan.
fn run(store: Store, scenario: impl Fn(&mut Fleet)) {
    retry_after_stall("the group stays planned", Duration::from_secs(1), |interval| {
        let mut fleet = Fleet::new(store, interval);
        scenario(&mut fleet);
        fleet.stop()
    });
}

#[test]
fn the_program_follows_weights_and_drains() {
    run(Store::Redis, |fleet| {
        let light = fleet.start(Version::Current, 1);
        let heavy = fleet.start(Version::Current, 3);
        fleet.wait_for_loads();
        fleet.wait_until("the weights count", |counts| counts[&heavy] > counts[&light]);
        drain_and_resume(fleet, heavy);
    });
}

fn drain_and_resume(fleet: &Fleet, worker: usize) {
    fleet.set_drained(worker, true);
    fleet.wait_until("the worker is drained", |counts| counts[&worker] == 0);
    fleet.set_drained(worker, false);
    fleet.wait_until("the worker has resumed", |counts| counts[&worker] > 0);
}

/// Replaces three workers one by one, and then replaces their successors in the same way.
fn upgrade_and_roll_back(fleet: &mut Fleet) {
    let mut workers = [1, 1, 4].map(|weight| fleet.start(Version::Released, weight));
    fleet.wait_for_loads();
    for version in [Version::Current, Version::Released] {
        for index in 0..workers.len() {
            workers[index] = fleet.replace(workers[index], version);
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

/// Breaks a worker of the `outgoing` version in a mixed group. The `incoming` version then inherits the failover's plan.
fn fail_over_and_replace(fleet: &mut Fleet, outgoing: Version, incoming: Version) {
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

macro_rules! mixed_groups {
    ($module:ident, $store:expr) => {
        mod $module {
            use super::Version::{Current, Released};
            use super::*;

            #[test]
            #[ignore = "needs a build of 869f397: .ci/run releases"]
            fn an_upgrade_and_a_rollback_keep_the_group_balanced() {
                run($store, upgrade_and_roll_back);
            }

            #[test]
            #[ignore = "needs a build of 869f397: .ci/run releases"]
            fn work_leaves_a_broken_released_worker_during_an_upgrade() {
                run($store, |fleet| fail_over_and_replace(fleet, Released, Current));
            }

            #[test]
            #[ignore = "needs a build of 869f397: .ci/run releases"]
            fn work_leaves_a_broken_current_worker_during_a_rollback() {
                run($store, |fleet| fail_over_and_replace(fleet, Current, Released));
            }
        }
    };
}

mixed_groups!(redis, Store::Redis);
mixed_groups!(postgres, Store::Postgres);
