//! What `run_jobs` costs for jobs that do nothing, beside one `tokio::spawn` for each.
//!
//! Both run on one thread, with the real clock. `run_jobs` gets all tasks in one list. The control
//! spawns them all and awaits their handles, and has neither a limit nor timeouts.

use std::cell::Cell;
use std::convert::Infallible;
use std::hint::black_box;
use std::time::Duration;

use n_and_i::{Config, Handle, JobOptions, MemoryRegistry};
use n_and_i_tokio::discover;

use crate::cpu_time;

const LIMITS: [usize; 3] = [8, 1_000, 10_000];
const RUNS: usize = 5;
/// Longer than it takes to start as many jobs as the greatest limit.
const WAIT: Duration = Duration::from_millis(100);

/// The type whose `run_jobs` is measured.
#[derive(Clone, Copy, Debug)]
enum Method {
    Lease,
    Peers,
}

pub(crate) fn compare_with_spawning() {
    println!("\n| method | jobs | limit | `run_jobs` | `tokio::spawn` | ratio |");
    println!("|---|---|---|---|---|---|");
    for method in [Method::Lease, Method::Peers] {
        for limit in LIMITS {
            let [few, many] = [10_000, 100_000].map(|jobs| compare(method, jobs, limit));
            assert!(many < 2 * few, "the cost is not proportional to the jobs");
        }
    }
}

/// Prints one row, and returns the CPU time of one job.
fn compare(method: Method, jobs: u32, limit: usize) -> Duration {
    let mut ours = Duration::MAX;
    let mut control = Duration::MAX;
    for _ in 0..RUNS {
        ours = ours.min(run_jobs(method, jobs, limit, Duration::ZERO));
        control = control.min(spawn_each(jobs));
    }
    let ratio = ours.div_duration_f64(control);
    println!("| {method:?} | {jobs} | {limit} | {ours:.1?} | {control:.1?} | {ratio:.1} |");
    // The manual's table shows the one exception: a list that just fills the greatest limit.
    let bound = if matches!(method, Method::Peers) && jobs as usize == limit { 4.5 } else { 3.0 };
    assert!(ratio <= bound, "a job costs too much");
    ours / jobs
}

/// Measures jobs that wait, so that as many as the limit run at once, and meet a shutdown.
pub(crate) fn fill_the_limit() {
    println!("\n| method | jobs at once | CPU time of each | bytes of each |");
    println!("|---|---|---|---|");
    for method in [Method::Lease, Method::Peers] {
        let [few, many] = [1_000, 10_000].map(|jobs| {
            let run = || run_jobs(method, jobs, jobs as usize, WAIT);
            let time = (0..RUNS).map(|_| run()).min().expect("several runs") / jobs;
            let bytes = allocation_counter::measure(|| _ = run()).bytes_max / u64::from(jobs);
            println!("| {method:?} | {jobs} | {time:.1?} | {bytes} |");
            (time, bytes)
        });
        assert!(many.0 < 2 * few.0, "the time is not proportional to the limit");
        assert!(many.1 < 2 * few.1, "the memory is not proportional to the limit");
    }
}

/// Returns the CPU time of a worker that runs this many jobs and stops. Each job sleeps for `wait`.
#[tokio::main(flavor = "current_thread")]
async fn run_jobs(method: Method, jobs: u32, limit: usize, wait: Duration) -> Duration {
    let config = Config::new("bench", Duration::from_millis(500)).expect("a valid group");
    let options = JobOptions::new(limit, Duration::from_secs(10)).expect("valid options");
    let began = Cell::new(Duration::ZERO);
    let load = async || {
        began.set(cpu_time());
        Ok::<_, Infallible>((1..=jobs).map(|key| (key, ())).collect())
    };
    let job = async |key, worker: &Handle| {
        if black_box(key) == jobs {
            worker.stop();
        }
        if !wait.is_zero() {
            // In a box, so that the timer adds nothing to the size of an empty job.
            Box::pin(tokio::time::sleep(wait)).await;
        }
        Ok::<_, Infallible>(())
    };
    match method {
        Method::Lease => {
            let peers = discover(MemoryRegistry::new(), config).expect("a runtime");
            let worker = peers.handle();
            let work = peers.run(async |lease| {
                lease.run_jobs(&options, |_| load(), |key, ()| job(key, &worker)).await;
                Ok::<_, Infallible>(())
            });
            let Ok(()) = work.await;
        }
        Method::Peers => {
            let config = config.with_partitions(251).expect("a valid count");
            let peers = discover(MemoryRegistry::new(), config).expect("a runtime");
            let worker = peers.handle();
            peers.run_jobs(&options, |_, _| load(), |key, (), _| job(key, &worker)).await;
        }
    }
    cpu_time().saturating_sub(began.get())
}

#[tokio::main(flavor = "current_thread")]
async fn spawn_each(jobs: u32) -> Duration {
    let began = cpu_time();
    let handles: Vec<_> =
        (1..=jobs).map(|key| tokio::spawn(async move { black_box(key) })).collect();
    for handle in handles {
        handle.await.expect("no job panics");
    }
    cpu_time().saturating_sub(began)
}
