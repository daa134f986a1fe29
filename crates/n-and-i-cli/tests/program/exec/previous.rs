//! The real command of the last release beside the current one.
//!
//! These tests cover that release's driver, planner and SQL calls, which copies of its scripts
//! cannot. `tests/previous/commands/run` builds the release and then runs them.

mod group;
mod sentinels;

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::thread::sleep;

use n_and_i_test_support::{RedisServer, TestDatabase, eventually};
use rustix::process::Signal;

use self::group::Release::{self, Current, Previous};
use self::group::{Group, TASKS};
use super::timing::{DRAIN_INTERVAL, IGNORING_SIGTERM, MEDIUM_INTERVAL, WIDE_GAP, vacant_server};
use super::words;
use crate::child::Program;

const PARTITIONS: &str = "--partitions=12";

/// Returns the path that `tests/previous/commands/run` has put into a variable.
fn from_script(variable: &str) -> PathBuf {
    env::var_os(variable).expect("tests/previous/commands/run must start this test").into()
}

/// Replaces two workers of the previous release one by one, and then rolls that back.
///
/// A group that pauses restarts its programs, or leaves tasks without an owner for an interval or
/// more. So this counts the runs, and allows half an interval for a hand-off. That is twice the
/// stall that a lease with pairs survives.
fn roll_out_and_back(url: &str, sharing: &str) {
    let interval = DRAIN_INTERVAL.parse::<jiff::SignedDuration>().unwrap().unsigned_abs();
    let mut group = Group::new(url, &["--interval", DRAIN_INTERVAL, sharing]);
    let mut workers = [Previous; 2].map(|release| group.start(release, &[]));
    group.settle_evenly(&workers.each_ref());
    // With pairs, a successor does not inherit a lease that has never been renewed, because their
    // fencing tokens would be equal.
    sleep(2 * interval);
    let mut runs = group.runs().len();

    for (position, release) in [(0, Current), (1, Current), (0, Previous), (1, Previous)] {
        let successor = group.start(release, &["--standby=10m"]);
        let mut leaver = std::mem::replace(&mut workers[position], successor);
        leaver.stop();
        let next = eventually("the successor works", || group.latest_run(&workers[position]));
        let last = group.latest_run(&leaver).unwrap();
        let pause = next.began.saturating_sub(last.last_seen);
        println!("{release:?} has taken over after {pause:?}");
        assert!(pause < interval / 2, "the tasks had no owner for {pause:?}");
        assert_eq!(next.tasks, last.tasks, "the successor must get the same tasks");

        // A lease from before the hand-off ends in this time, unless its worker renews it.
        sleep(2 * interval);
        group.settle_evenly(&workers.each_ref());
        runs += 1;
        assert_eq!(group.runs().len(), runs, "only the successor's program may have started");
    }
}

#[test]
#[ignore = "needs the previous release"]
fn pairs_roll_out_and_back_without_a_pause() {
    roll_out_and_back(&RedisServer::start().url(), WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn partitions_on_redis_roll_out_and_back_without_a_pause() {
    roll_out_and_back(&RedisServer::start().url(), PARTITIONS);
}

#[test]
#[ignore = "needs the previous release"]
fn partitions_on_postgres_roll_out_and_back_without_a_pause() {
    roll_out_and_back(&TestDatabase::create().url(), PARTITIONS);
}

#[test]
#[ignore = "needs the previous release"]
fn pairs_stay_exclusive_when_workers_of_both_releases_join_and_crash() {
    let server = RedisServer::start();
    let mut group = Group::new(&server.url(), &["--interval", MEDIUM_INTERVAL, WIDE_GAP]);
    let first = group.start(Previous, &[]);
    group.settle_evenly(&[&first]);
    let second = group.start(Current, &[]);
    group.settle_evenly(&[&first, &second]);
    let third = group.start(Previous, &[]);
    group.settle_evenly(&[&first, &second, &third]);
    first.exec.signal(Signal::KILL);
    group.settle_evenly(&[&second, &third]);
    second.exec.signal(Signal::KILL);
    group.settle_evenly(&[&third]);
}

/// Lets a worker of each release balance by load, while the other release's command operates it.
fn balance_drain_and_crash(url: &str, [first, second]: [Release; 2]) {
    let options = ["--interval", MEDIUM_INTERVAL, PARTITIONS, "--load-balancing"];
    let mut group = Group::new(url, &options);
    let small = group.start(first, &["--weight=1"]);
    group.settle_evenly(&[&small]);
    // Its weight alone would give this worker ten partitions, and balancing by count six.
    let large = group.start(second, &["--weight=5", "--max-partitions=8", "--address=large:80"]);
    let both = [&small, &large];
    group.settle(&both, |counts| counts == [4, 8]);

    group.operate(first, &["drain", "large:80"]);
    group.settle(&both, |counts| counts == [TASKS, 0]);
    group.operate(first, &["resume", "large:80"]);
    group.settle(&both, |counts| counts == [4, 8]);
    for worker in both {
        let log = worker.exec.stderr().join("\n");
        for warning in ["damaged plan replaced", "shares by count", "lease expired"] {
            assert!(!log.contains(warning), "{log}");
        }
    }

    large.exec.signal(Signal::KILL);
    group.settle_evenly(&[&small]);
}

#[test]
#[ignore = "needs the previous release"]
fn on_redis_a_current_worker_joins_a_group_that_balances_by_load() {
    balance_drain_and_crash(&RedisServer::start().url(), [Previous, Current]);
}

#[test]
#[ignore = "needs the previous release"]
fn on_redis_a_previous_worker_joins_a_group_that_balances_by_load() {
    balance_drain_and_crash(&RedisServer::start().url(), [Current, Previous]);
}

#[test]
#[ignore = "needs the previous release"]
fn on_postgres_a_current_worker_joins_a_group_that_balances_by_load() {
    balance_drain_and_crash(&TestDatabase::create().url(), [Previous, Current]);
}

#[test]
#[ignore = "needs the previous release"]
fn on_postgres_a_previous_worker_joins_a_group_that_balances_by_load() {
    balance_drain_and_crash(&TestDatabase::create().url(), [Current, Previous]);
}

fn join_a_move(url: &str, sharing: &str) {
    let old_server = RedisServer::start();
    let mut group = Group::new(&old_server.url(), &["--interval", MEDIUM_INTERVAL, sharing]);
    let old = group.start(Previous, &[]);
    group.settle_evenly(&[&old]);

    group.move_to(url);
    let moved_from = ["--moved-from", &old_server.url()];
    let first = group.start(Previous, &moved_from);
    old.exec.signal(Signal::TERM);
    group.settle_evenly(&[&first]);
    let second = group.start(Current, &moved_from);
    group.settle_evenly(&[&first, &second]);
    first.exec.signal(Signal::TERM);
    group.settle_evenly(&[&second]);
}

#[test]
#[ignore = "needs the previous release"]
fn with_pairs_a_current_worker_joins_a_move_that_the_previous_release_has_begun() {
    join_a_move(&RedisServer::start().url(), WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn a_current_worker_joins_a_move_to_postgres_that_the_previous_release_has_begun() {
    join_a_move(&TestDatabase::create().url(), PARTITIONS);
}

/// Replaces the new worker of an unfinished move by one of the other release, and rolls that back:
/// first while the old group runs, and then after the takeover.
fn roll_out_and_back_in_a_move(url: &str, sharing: &str) {
    let old_server = RedisServer::start();
    let mut group = Group::new(&old_server.url(), &["--interval", MEDIUM_INTERVAL, sharing]);
    let mut old = group.start(Previous, &[]);
    group.settle_evenly(&[&old]);

    group.move_to(url);
    let moved_from = ["--moved-from", &old_server.url()];
    let mut worker = group.start(Previous, &moved_from);
    for release in [Current, Previous] {
        let successor = group.start(release, &moved_from);
        std::mem::replace(&mut worker, successor).stop();
        worker.exec.wait_for_error("waits for the old group to end");
        assert!(group.latest_run(&worker).is_none(), "{release:?} must wait for the old group");
    }
    old.stop();
    group.settle_evenly(&[&worker]);
    for release in [Current, Previous] {
        let successor = group.start(release, &moved_from);
        std::mem::replace(&mut worker, successor).stop();
        group.settle_evenly(&[&worker]);
    }
}

#[test]
#[ignore = "needs the previous release"]
fn pairs_roll_out_and_back_in_the_middle_of_a_move() {
    roll_out_and_back_in_a_move(&RedisServer::start().url(), WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn partitions_roll_out_and_back_in_the_middle_of_a_move_to_postgres() {
    roll_out_and_back_in_a_move(&TestDatabase::create().url(), PARTITIONS);
}

/// Lets a worker of the first release take over in a move. Then stops it, and makes the old server
/// forget the group, as after a long outage. A worker of the second release must find the move's
/// records.
fn resume_a_move_after_an_outage([first, second]: [Release; 2], url: &str, sharing: &str) {
    let old_server = RedisServer::start();
    let mut group = Group::new(&old_server.url(), &["--interval", MEDIUM_INTERVAL, sharing]);
    let mut old = group.start(Previous, &[]);
    group.settle_evenly(&[&old]);

    group.move_to(url);
    let mut worker = group.start(first, &["--moved-from", &old_server.url()]);
    old.stop();
    group.settle_evenly(&[&worker]);
    worker.stop();
    assert_eq!(old_server.command::<u32>(&["DEL", "{x}:guard"]), 1);

    let worker = group.start(second, &["--moved-from", &old_server.url()]);
    group.settle_evenly(&[&worker]);
}

#[test]
#[ignore = "needs the previous release"]
fn with_pairs_a_previous_worker_finds_the_record_of_a_current_workers_move() {
    resume_a_move_after_an_outage([Current, Previous], &RedisServer::start().url(), WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn on_postgres_a_previous_worker_finds_the_record_of_a_current_workers_move() {
    resume_a_move_after_an_outage([Current, Previous], &TestDatabase::create().url(), PARTITIONS);
}

#[test]
#[ignore = "needs the previous release"]
fn with_pairs_a_current_worker_finds_the_record_of_a_previous_workers_move() {
    resume_a_move_after_an_outage([Previous, Current], &RedisServer::start().url(), WIDE_GAP);
}

#[test]
#[ignore = "needs the previous release"]
fn on_postgres_a_current_worker_finds_the_record_of_a_previous_workers_move() {
    resume_a_move_after_an_outage([Previous, Current], &TestDatabase::create().url(), PARTITIONS);
}

/// Users keep their copies of `run_tasks.py` and `run-tasks.mjs` when they upgrade the command.
#[test]
#[ignore = "needs the previous release"]
fn the_previous_files_for_python_and_node_hand_their_keys_over_under_the_current_command() {
    let server = vacant_server();
    let previous = from_script("PREVIOUS_SOURCES").join("crates/examples");
    let current = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let start = |examples: &Path, [interpreter, file]: [&str; 2]| {
        let path = examples.join(file);
        let program = [interpreter, path.to_str().unwrap()];
        let rest = [&["--socket", PARTITIONS, "--"], &IGNORING_SIGTERM[..], &program].concat();
        Program::start(&words(&server.url(), MEDIUM_INTERVAL, &rest))
    };
    let polled = |worker: &Program| BTreeSet::from_iter(worker.stdout()).len();
    let python = ["python3", "python/device_poller.py"];
    let node = ["node", "node/device-poller.mjs"];

    let mut owner = start(&previous, python);
    for (examples, program) in [(&previous, node), (&current, python)] {
        eventually("all devices are polled", || (polled(&owner) == 100).then_some(()));
        let successor = start(examples, program);
        eventually("the owner releases devices", || (polled(&successor) > 0).then_some(()));
        owner.signal(Signal::TERM);
        assert!(owner.end().success());
        let log = owner.stderr().join("\n");
        assert!(!log.contains("ignored") && !log.contains("killed"), "{log}");
        owner = successor;
    }
    eventually("all devices are polled", || (polled(&owner) == 100).then_some(()));
}
