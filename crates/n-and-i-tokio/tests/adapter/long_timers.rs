//! A very long timeout does no harm to the other timers of its runtime.
//!
//! Tokio's timer wheel makes one turn in about 795 days. Before Tokio 1.54, a timer beyond that
//! range wraps around into an earlier slot. When the runtime's age reaches that slot, the timers
//! of the following slots wait for a whole turn. So these tests can fail only on an old Tokio,
//! on which `.ci/run lowest` runs them.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use n_and_i_tokio::{Config, JobOptions, Lease, TestRegistry};
use tokio::time::{Instant, sleep};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Enough for the runtime to pass every slot of the wheel.
const DAYS: u32 = 800;

/// Runs a job that never ends and has this timeout, while the service sleeps for one day at a time.
async fn assert_delays_no_other_timer(timeout: Duration) {
    let config = Config::new("connections", DAY).unwrap();
    let peers = TestRegistry::new().discover(config).unwrap();
    let starts = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&starts);
    tokio::spawn(peers.run(move |lease: Lease| {
        let starts = Arc::clone(&counter);
        async move {
            let options = JobOptions::new(1, timeout).unwrap().with_period(DAY).unwrap();
            let load = |_skipped| ready(Ok::<_, Infallible>(vec![(0, ())]));
            let job = |_key, ()| {
                starts.fetch_add(1, Ordering::Relaxed);
                pending::<Result<(), Infallible>>()
            };
            lease.run_jobs(&options, load, job).await;
            Ok::<_, Infallible>(())
        }
    }));

    for day in 0..DAYS {
        let started = Instant::now();
        sleep(DAY).await;
        assert_eq!(started.elapsed().as_secs(), DAY.as_secs(), "the sleep of day {day} was late");
    }
    // The job would have restarted if its lease had ended, or if its timeout had fired early.
    assert_eq!(starts.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn an_endless_job_delays_no_other_timer() {
    assert_delays_no_other_timer(Duration::MAX).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_with_a_timeout_of_three_years_delays_no_other_timer() {
    assert_delays_no_other_timer(3 * 365 * DAY).await;
}
