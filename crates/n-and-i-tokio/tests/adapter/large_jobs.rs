//! A large job fits the stack in each loop.
//!
//! An unoptimized build copies a future across the stack for each wrapper around it. An overflow
//! aborts the test program.

use std::convert::Infallible;
use std::hint::black_box;
use std::thread;
use std::time::Duration;

use n_and_i_tokio::tasks::{TaskSource, spawned};
use n_and_i_tokio::{Config, Handle, Partitions, Peers, TestRegistry};
use tokio::runtime::Builder;

/// The default for Tokio's threads.
const STACK_SIZE: usize = 2 * 1024 * 1024;
const JOB_SIZE: usize = 256 * 1024;

/// Holds a large buffer across an `await`, and then shuts the worker down.
#[allow(clippy::large_stack_arrays, reason = "the size is the subject")]
async fn large_job(worker: Handle) -> Result<(), Infallible> {
    let buffer = [0_u8; JOB_SIZE];
    tokio::task::yield_now().await;
    black_box(&buffer);
    worker.shutdown();
    Ok(())
}

/// Spawns a loop in virtual time, and asserts that its job shuts the worker down.
fn assert_fits<F>(start_loop: fn(Peers<Partitions>, Handle) -> F)
where
    F: Future<Output = Result<(), Infallible>> + Send + 'static,
{
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let run = async move {
        let config = Config::new("large", Duration::from_secs(1)).unwrap();
        let peers = TestRegistry::new().discover(config.with_partitions(1).unwrap()).unwrap();
        let worker = peers.handle();
        let task = tokio::spawn(start_loop(peers, worker));
        tokio::time::timeout(Duration::from_secs(100), task).await
    };
    let thread = thread::Builder::new().stack_size(STACK_SIZE).spawn(move || runtime.block_on(run));
    let outcome = thread.unwrap().join().unwrap();
    assert!(matches!(outcome, Ok(Ok(Ok(())))), "{outcome:?}");
}

#[test]
fn a_large_job_fits_in_run() {
    assert_fits(|peers, worker| peers.run(move |_| large_job(worker.clone())));
}

#[test]
fn a_large_job_fits_in_run_singleton() {
    assert_fits(|peers, worker| peers.run_singleton(move |_| large_job(worker)));
}

#[test]
fn a_large_job_fits_in_run_each() {
    assert_fits(|peers, worker| peers.run_each(move |_| large_job(worker)));
}

#[test]
fn a_large_job_fits_in_spawned() {
    assert_fits(|peers, worker| peers.run_each(spawned(move |_| large_job(worker))));
}

#[test]
fn a_large_job_fits_in_run_tasks() {
    assert_fits(|peers, worker| {
        let source = TaskSource::new(|_| async { Ok::<_, Infallible>([(0_u32, ())]) });
        peers.run_tasks(source, move |_| large_job(worker))
    });
}
