//! What `run_jobs` costs for jobs that do nothing, beside one `tokio::spawn` for each.
//!
//! Both run on one thread, with the real clock. `run_jobs` gets all tasks in one list. The control
//! spawns them all and awaits their handles, and has neither a limit nor timeouts.

use std::cell::Cell;
use std::convert::Infallible;
use std::hint::black_box;
use std::time::Duration;

use n_and_i::{Config, JobOptions, MemoryRegistry};
use n_and_i_tokio::discover;

use crate::cpu_time;

const LIMITS: [usize; 2] = [8, 1_000];
const RUNS: usize = 5;

pub(crate) fn compare_with_spawning() {
    println!("\n| jobs | limit | `run_jobs` | `tokio::spawn` | ratio |");
    println!("|---|---|---|---|---|");
    for limit in LIMITS {
        let [few, many] = [10_000, 100_000].map(|jobs| {
            let mut ours = Duration::MAX;
            let mut control = Duration::MAX;
            for _ in 0..RUNS {
                ours = ours.min(run_jobs(jobs, limit));
                control = control.min(spawn_each(jobs));
            }
            let ratio = ours.div_duration_f64(control);
            println!("| {jobs} | {limit} | {ours:.1?} | {control:.1?} | {ratio:.1} |");
            ours / jobs
        });
        assert!(many < 2 * few, "the cost is not proportional to the jobs");
    }
}

/// Returns the CPU time of a worker that runs this many jobs and stops.
#[tokio::main(flavor = "current_thread")]
async fn run_jobs(jobs: u32, limit: usize) -> Duration {
    let config = Config::new("bench", Duration::from_millis(500)).expect("a valid group");
    let options = JobOptions::new(limit, Duration::from_secs(10)).expect("valid options");
    let peers = discover(MemoryRegistry::new(), config).expect("a runtime");
    let worker = peers.handle();
    let began = Cell::new(Duration::ZERO);
    let load = async |_| {
        began.set(cpu_time());
        Ok::<_, Infallible>((1..=jobs).map(|key| (key, ())).collect())
    };
    let job = async |key, ()| {
        if black_box(key) == jobs {
            worker.stop();
        }
        Ok::<_, Infallible>(())
    };
    let work = peers.run(async |lease| {
        lease.run_jobs(&options, &load, &job).await;
        Ok::<_, Infallible>(())
    });
    let Ok(()) = work.await;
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
