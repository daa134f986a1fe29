//! Signals end the workers on plain threads even if a job hangs.
#![expect(clippy::duplicate_mod, reason = "`threads` includes the same examples with another job")]

use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use n_and_i_test_support::{Process, RedisServer, eventually};
use rustix::process::Signal;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::command_for;

copied_example!(blocking_thread, "blocking-thread/main.rs");
copied_example!(pairs_threads, "pairs-threads/main.rs");

/// Replaces the examples' placeholder, and hangs like a write to a full pipe: with the lock of the
/// standard output. The worker's loop then hangs at its next line, so no drain deadline ends it.
fn step(_length: Duration) {
    let _output = io::stdout().lock();
    // This handler runs after the example's, so the test can tell when that has seen the signal.
    let is_interrupted = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGINT, is_interrupted.clone()).unwrap();
    eprintln!("a job hangs");
    eventually("SIGINT arrives", || is_interrupted.load(Ordering::SeqCst).then_some(()));
    eprintln!("SIGINT has arrived");
    loop {
        thread::park();
    }
}

fn start_until_a_job_hangs(command: &mut Command, redis: &RedisServer) -> Process {
    let worker = Process::start(command.env("REDIS_URL", redis.url()));
    eventually("a job hangs", || worker.says("a job hangs").then_some(()));
    worker
}

#[test]
#[ignore = "real fault scenario"]
fn with_pairs_a_further_ctrl_c_ends_the_process() {
    let mut command = command_for(pairs_threads::run);
    let redis = RedisServer::start();
    let mut worker = start_until_a_job_hangs(&mut command, &redis);
    worker.signal(Signal::INT);
    eventually("it survives the first signal", || worker.says("SIGINT has arrived").then_some(()));
    // The example ignores duplicates for a moment. A process takes signals until it is reaped.
    for _ in 0..20 {
        thread::sleep(Duration::from_millis(250));
        worker.signal(Signal::INT);
    }
    assert_eq!(worker.end().code(), Some(128 + SIGINT));
}

/// This example installs no handler.
#[test]
#[ignore = "real fault scenario"]
fn with_partitions_the_first_signal_ends_the_process() {
    let mut command = command_for(blocking_thread::run);
    let redis = RedisServer::start();
    let mut worker = start_until_a_job_hangs(&mut command, &redis);
    worker.signal(Signal::TERM);
    assert_eq!(worker.end().signal(), Some(SIGTERM));
}
