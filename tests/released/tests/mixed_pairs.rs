//! Workers built from `7358a4d9` and current ones share a group with pairs.

use std::env;
use std::process::Command;
use std::time::Duration;

use n_and_i_test_support::{FaultProxy, Ledger, Processes, RedisServer, eventually};

use crate::v0_1_1::PROGRAMS;
use crate::v0_1_1::programs::{jobs, wait_for_pairs};

/// The program exits with an error if the machine stalls for half of that while it leaves.
const INTERVAL_MILLIS: i64 = 4_000;

fn released_build(variable: &str) -> String {
    env::var(variable)
        .unwrap_or_else(|_| panic!("{variable} must be the path that .ci/build-release prints"))
}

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
    let released = released_build("PROGRAMS_7358A4D9");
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

    stop_and_check(group);
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn long_jobs_stay_exclusive_through_a_rollout_and_a_rollback() {
    roll_out_and_back_with_long_jobs(Duration::ZERO);
}

#[test]
#[ignore = "needs builds of the releases: SEARCHES=1 tests/run"]
fn long_jobs_stay_exclusive_through_a_rollout_and_a_rollback_on_a_slow_link() {
    // This is 0.15 intervals, and three eighths of the program's gap.
    roll_out_and_back_with_long_jobs(Duration::from_millis(300));
}

/// Each old worker is told to stop just as it begins a job, so its drain usually outlasts its
/// successor's standby period. Once the group runs, registrations take `round_trip`.
fn roll_out_and_back_with_long_jobs(round_trip: Duration) {
    let released = released_build("LONG_JOBS_7358A4D9");
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let url = format!("redis://127.0.0.1:{}", proxy.port());
    let start = |group: &mut Processes, program: &str| {
        group.start(Command::new(program).env("REDIS_URL", &url));
    };
    let mut group = Processes::default();
    start(&mut group, &released);
    start(&mut group, &released);
    settle(&group);
    proxy.delay_lease_answers(round_trip);

    let current = env!("CARGO_BIN_EXE_long-jobs");
    for program in [current, current, &released, &released] {
        start(&mut group, program);
        let oldest = &group.present[0];
        let jobs_begun = || oldest.lines().iter().filter(|line| *line == "begins a job").count();
        let before = jobs_begun();
        eventually("the oldest worker begins a job", || (jobs_begun() > before).then_some(()));
        group.stop(1);
        settle(&group);
    }
    stop_and_check(group);
}

fn stop_and_check(mut group: Processes) {
    group.stop(2);
    let workers = group.all().enumerate();
    Ledger::of_jobs(workers.flat_map(|(index, process)| jobs(index, process))).check();
}
