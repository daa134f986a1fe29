//! The workers on plain threads, with a job that panics once on each task.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;
use std::{panic, thread};

use n_and_i_test_support::{Process, RedisServer, eventually};

use super::command_for;
use crate::said;

copied_example!(blocking_thread, "blocking-thread/main.rs");
copied_example!(pairs_threads, "pairs-threads/main.rs");

/// Replaces the examples' placeholder. Each task has its own thread, or its own name for its
/// threads. Its first step panics.
fn step(length: Duration) {
    static PANICKED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let thread = thread::current();
    let task = thread.name().map_or_else(|| format!("{:?}", thread.id()), String::from);
    if PANICKED.lock().unwrap().insert(task) {
        println!("step panics");
        // Unlike `panic!`, this prints no message, which could tear the other threads' lines.
        panic::resume_unwind(Box::new("the step has failed"));
    }
    thread::sleep(length);
    println!("step succeeds");
}

/// Runs a worker until it has completed a job on each task, and shuts it down.
///
/// `completed_task` returns the task if a line reports a complete job.
fn assert_only_the_job_ends(
    command: &mut Command,
    tasks: usize,
    steps_per_job: usize,
    completed_task: fn(&str) -> Option<&str>,
) {
    let redis = RedisServer::start();
    let (input, mut keyboard) = io::pipe().unwrap();
    let mut worker = Process::start_with_input(command.env("REDIS_URL", redis.url()), input);
    eventually("each task has a complete job", || {
        let lines = worker.lines();
        let served: BTreeSet<_> = lines.iter().filter_map(|line| completed_task(line)).collect();
        (served.len() == tasks).then_some(())
    });
    writeln!(keyboard).unwrap();
    assert!(worker.end().success(), "it leaves in order");

    assert_eq!(said(&worker, "step panics").len(), tasks);
    let jobs = worker.lines().iter().filter_map(|line| completed_task(line)).count();
    let steps = said(&worker, "step succeeds").len();
    assert!(steps >= jobs * steps_per_job, "a job with a failed step counts as complete");
}

#[test]
#[ignore = "real fault scenario"]
fn with_partitions_a_panic_ends_only_its_job() {
    let mut command = command_for(blocking_thread::run);
    assert_only_the_job_ends(command.env("JOB_MILLIS", "200"), 251, 1, |line| {
        line.strip_prefix("worked on ")?.strip_suffix(": complete")?.split(' ').next()
    });
}

#[test]
#[ignore = "real fault scenario"]
fn with_pairs_a_panic_ends_only_its_job() {
    let mut command = command_for(pairs_threads::run);
    assert_only_the_job_ends(&mut command, 12, 6, |line| line.strip_prefix("completes task "));
}
