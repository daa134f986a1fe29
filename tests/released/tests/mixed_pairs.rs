//! Workers built from `46ec94ab` and current ones share a group with pairs.

use std::env;
use std::process::Command;

use n_and_i_test_support::{FaultProxy, Ledger, Processes, RedisServer, eventually};

use crate::v0_1_1::PROGRAMS;
use crate::v0_1_1::programs::{jobs, wait_for_pairs};

/// The program exits with an error if the machine stalls for half of that while it leaves.
const INTERVAL_MILLIS: i64 = 4_000;

/// Starts a worker, which stands by if the group is running.
fn start(group: &mut Processes, programs: &str, proxy: &FaultProxy) {
    let mut command = Command::new(programs);
    command.arg("embedded-pairs").arg(format!("redis://127.0.0.1:{}", proxy.port()));
    let worker = group.start(command.arg(INTERVAL_MILLIS.to_string()).arg("2"));
    eventually("it reaches the server", || (!worker.lines().is_empty()).then_some(()));
}

fn settle(group: &Processes) {
    wait_for_pairs(&Vec::from_iter(&group.present));
}

/// Steps the server's clock, and waits until the workers have seen that.
fn step_clock(group: &Processes, proxy: &FaultProxy, millis: i64) {
    proxy.step_clock(millis);
    // This program connects once for each registration.
    let expected = proxy.connections() + 6;
    eventually("they register again", || (proxy.connections() >= expected).then_some(()));
    settle(group);
}

fn latest_token(group: &Processes) -> i64 {
    let jobs = group.all().flat_map(|process| jobs(0, process));
    jobs.filter_map(|(_, tenure)| tenure.token).max().unwrap()
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn tasks_stay_exclusive_through_a_rollout_a_rollback_and_clock_steps() {
    roll_out_and_back(&RedisServer::start());
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn tasks_stay_exclusive_through_a_rollout_and_a_rollback_on_a_server_without_an_id() {
    roll_out_and_back(&RedisServer::start_without_id());
}

fn roll_out_and_back(server: &RedisServer) {
    let released = env::var("PROGRAMS_46EC94AB")
        .expect("PROGRAMS_46EC94AB must be the path that .ci/build-release prints");
    let proxy = FaultProxy::start(server.port());
    let mut group = Processes::default();
    let replace_oldest = |group: &mut Processes, programs: &str| {
        start(group, programs, &proxy);
        group.stop(1);
        settle(group);
    };
    start(&mut group, &released, &proxy);
    start(&mut group, &released, &proxy);
    settle(&group);

    // In the rollout, the clock steps back a little.
    replace_oldest(&mut group, PROGRAMS);
    step_clock(&group, &proxy, -INTERVAL_MILLIS / 5);
    replace_oldest(&mut group, PROGRAMS);

    // In the rollback, a leap costs both their pairs. This program's tokens count intervals.
    replace_oldest(&mut group, &released);
    let token = latest_token(&group);
    step_clock(&group, &proxy, 1_000 * INTERVAL_MILLIS + INTERVAL_MILLIS / 3);
    assert!(latest_token(&group) > token + 1_000, "the clock has not leapt");
    replace_oldest(&mut group, &released);

    group.stop(2);
    let workers = group.all().enumerate();
    Ledger::of_jobs(workers.flat_map(|(index, process)| jobs(index, process))).check();
}
