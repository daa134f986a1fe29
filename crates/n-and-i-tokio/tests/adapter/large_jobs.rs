//! A large future of the user fits the stack, in each loop and as a load or a save.
//!
//! An unoptimized build copies a future across the stack for each wrapper around it. An overflow
//! aborts the test program.

use std::convert::Infallible;
use std::future::ready;
use std::hint::black_box;
use std::thread;
use std::time::Duration;

use n_and_i::{KeyedState, Save, SaveError, ShardError, Shards, Storage, TaskSource};
use n_and_i_tokio::tasks::spawned;
use n_and_i_tokio::{BoxError, Config, Handle, JobOptions, Lease, Partitions, Peers, TestRegistry};
use tokio::runtime::Builder;

/// The default for Tokio's threads.
const STACK_SIZE: usize = 2 * 1024 * 1024;
const JOB_SIZE: usize = 256 * 1024;

/// Holds a large buffer across an `await`, and then calls `finish`.
#[allow(clippy::large_stack_arrays, reason = "the size is the subject")]
async fn holding_buffer<T>(finish: impl FnOnce() -> T) -> T {
    let buffer = [0_u8; JOB_SIZE];
    tokio::task::yield_now().await;
    black_box(&buffer);
    finish()
}

/// Returns a large future, which shuts the worker down and returns `output`.
fn large<T>(worker: Handle, output: T) -> impl Future<Output = T> {
    holding_buffer(move || {
        worker.shutdown();
        output
    })
}

fn large_job(worker: Handle) -> impl Future<Output = Result<(), Infallible>> {
    large(worker, Ok(()))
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

#[test]
fn a_large_load_fits_in_run_tasks() {
    assert_fits(|peers, worker| {
        let source = TaskSource::new(|_| large(worker, Ok::<_, Infallible>([(0_u32, ())])));
        peers.run_tasks(source, |_| async { Ok(()) })
    });
}

fn job_options() -> JobOptions {
    JobOptions::new(1, Duration::from_secs(1)).unwrap()
}

#[expect(clippy::unnecessary_wraps, reason = "it is the result of a load")]
fn one_job() -> Result<Vec<(u32, ())>, Infallible> {
    Ok(vec![(0, ())])
}

#[test]
fn a_large_job_fits_in_run_jobs() {
    assert_fits(|peers, worker| async move {
        let job = |_, (), _| large_job(worker.clone());
        peers.run_jobs(&job_options(), |_, _| ready(one_job()), job).await;
        Ok(())
    });
}

#[test]
fn a_large_load_fits_in_run_jobs() {
    assert_fits(|peers, worker| async move {
        let load = |_, _| large(worker.clone(), one_job());
        peers.run_jobs(&job_options(), load, |_, (), _| ready(Ok::<_, Infallible>(()))).await;
        Ok(())
    });
}

#[test]
fn a_large_load_and_a_large_job_fit_in_the_run_jobs_of_a_lease() {
    assert_fits(|peers, worker| {
        peers.run(move |lease: Lease<Partitions>| {
            let worker = worker.clone();
            async move {
                let load = |_| large(worker.clone(), one_job());
                lease.run_jobs(&job_options(), load, |_, ()| large_job(worker.clone())).await;
                Ok(())
            }
        })
    });
}

#[test]
fn a_large_save_fits_in_shards() {
    assert_fits(|peers, worker| {
        let shards = Shards::new(worker.clone()).with_save_interval(Duration::from_secs(1));
        peers.run_each(move |partition| async move {
            let save = |_| large(worker, Ok::<_, ShardError>(()));
            shards.serve(&partition, (), save).await.unwrap();
            Ok(())
        })
    });
}

/// A storage whose calls all have large futures. It finds no key in a batch.
struct LargeStorage;

impl Storage for LargeStorage {
    type Key = u32;
    type Value = u32;
    type Version = ();

    fn load(&self, _: &u32) -> impl Future<Output = Result<(u32, ()), BoxError>> {
        holding_buffer(|| Ok((0, ())))
    }

    fn load_many(&self, _: &[u32]) -> impl Future<Output = Result<Vec<(u32, u32, ())>, BoxError>> {
        holding_buffer(|| Ok(Vec::new()))
    }

    fn save(&self, _: Save<'_, Self>) -> impl Future<Output = Result<(), SaveError>> {
        holding_buffer(|| Ok(()))
    }
}

#[test]
fn large_calls_of_a_storage_fit_in_keyed_state() {
    assert_fits(|peers, worker| {
        let state = KeyedState::new(worker.clone(), LargeStorage);
        peers.run_each(move |partition| async move {
            let update = async {
                let increment = |count: &mut u32| {
                    *count += 1;
                    Ok::<_, Infallible>(())
                };
                state.update(&0, increment).await.unwrap().unwrap();
                worker.shutdown();
            };
            futures_lite::future::zip(state.serve(&partition), update).await.0.unwrap();
            Ok(())
        })
    });
}
