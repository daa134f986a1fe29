//! Programs that crash on their work: the crashes stay on one worker, and a broken release stalls.

use std::time::Duration;

use n_and_i_test_support::{RedisServer, eventually, retry_after_stall};

use super::count;
use super::deployment::{Deployment, Pod, REPLICAS};
use crate::child::Program;
use crate::exec::start_shell;

const INTERVAL: Duration = Duration::from_secs(2);
const NOT_READY: &str = "worker is not ready";
const ALL: &str = "0 1 2 3 4 5 6 7 8 9 10 11";
const SOCKET: [&str; 2] = ["--partitions=12", "--socket"];

/// Returns a script for `--socket` or `--json-lines` that crashes on these partitions.
fn crashes_on(partitions: &str) -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/exec/lines/crashes.py");
    format!("exec python3 -S {path:?} {partitions}")
}

fn crashes(worker: &Program) -> usize {
    count(&worker.stderr(), "poisoned")
}

/// Returns whether a new pod has found that its program keeps crashing.
fn has_failing_pod(deployment: &Deployment) -> bool {
    deployment.new.iter().any(|pod| count(&pod.worker.stderr(), NOT_READY) > 0)
}

#[test]
fn a_poisonous_partition_stays_on_one_worker() {
    retry_after_stall("no other program crashes", INTERVAL, |interval| {
        let (server, script) = (RedisServer::start(), crashes_on("5"));
        let start = || start_shell(&server, &format!("{interval:?}"), &SOCKET, &script);
        let workers = [(); 4].map(|()| start());
        // The partition may move while the group forms.
        let owner = eventually("one program keeps crashing", || {
            workers.iter().position(|worker| crashes(worker) >= 4)
        });
        let before = workers.each_ref().map(crashes);
        // The sixth crash is followed by a backoff of 6.4 seconds, which is longer than an
        // interval.
        let after = eventually("the crashes go on", || {
            let counts = workers.each_ref().map(crashes);
            (counts.iter().sum::<usize>() >= before.iter().sum::<usize>() + 3).then_some(counts)
        });
        let has_stayed = (0..4).all(|index| index == owner || after[index] == before[index]);
        if has_stayed { Ok(()) } else { Err(format!("crashes: {before:?}, then {after:?}")) }
    });
}

fn assert_stalls(options: &[&'static str], working: &str, broken: &str) {
    retry_after_stall("no old pod is replaced", INTERVAL, |interval| {
        let mut deployment = Deployment::start(interval, options, working);
        deployment.roll_out(broken);
        deployment.run_until("the new pod fails, or replaces an old one", |deployment| {
            has_failing_pod(deployment) || deployment.old.len() < REPLICAS
        });
        deployment.outlast_min_ready();
        if deployment.old.len() < REPLICAS {
            return Err(deployment.logs());
        }
        assert!(deployment.old.iter().all(Pod::is_ready));
        assert!(!deployment.new[0].is_ready());
        Ok(())
    });
}

#[test]
fn a_release_that_crashes_on_work_stalls_with_a_socket() {
    assert_stalls(&SOCKET, &crashes_on(""), &crashes_on(ALL));
}

#[test]
fn a_release_that_crashes_on_work_stalls_with_pipes() {
    assert_stalls(&["--partitions=12", "--json-lines"], &crashes_on(""), &crashes_on(ALL));
}

#[test]
fn a_release_that_crashes_on_work_stalls_with_a_program_for_each_partition() {
    assert_stalls(&["--partitions=12", "--each"], "exec sleep 600", "exit 1");
}

#[test]
fn a_release_that_crashes_on_work_stalls_with_partitions_in_the_environment() {
    assert_stalls(&["--partitions=12"], "exec sleep 600", "exit 1");
}

#[test]
fn a_release_that_crashes_on_work_stalls_with_pairs() {
    assert_stalls(&[], "exec sleep 600", "exit 1");
}

#[test]
fn a_poisonous_partition_does_not_stall_a_healthy_release() {
    // When the owner leaves, the next one must crash three times within a new pod's standby period.
    retry_after_stall("every new pod stays ready", Duration::from_secs(3), |interval| {
        let mut deployment = Deployment::start(interval, &SOCKET, &crashes_on("5"));
        deployment.run_until("the owner is not ready", |deployment| {
            deployment.old.iter().any(|pod| crashes(&pod.worker) > 3 && !pod.is_ready())
        });
        deployment.roll_out(&crashes_on("5"));
        for left in (0..REPLICAS).rev() {
            deployment.run_until("an old pod is replaced, or a new one fails", |deployment| {
                deployment.old.len() <= left || has_failing_pod(deployment)
            });
        }
        deployment.run_until("the partition crashes a new pod too", |deployment| {
            deployment.new.iter().any(|pod| crashes(&pod.worker) > 3) || has_failing_pod(deployment)
        });
        if has_failing_pod(&deployment) { Err(deployment.logs()) } else { Ok(()) }
    });
}
