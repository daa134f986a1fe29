//! The jobs share their thread with the driver, the load and other tasks.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use n_and_i::JobOptions;
use n_and_i_test_support::paused::{block, pass};
use tokio::task::coop::consume_budget;

use super::{DONE, SECOND, first_lease, options, run_for, tasks};

#[tokio::test(start_paused = true)]
async fn a_backlog_that_computes_on_the_drivers_thread_keeps_the_lease() {
    for (limit, period) in
        [(1, SECOND), (32, SECOND), (usize::MAX, SECOND), (usize::MAX, SECOND / 100)]
    {
        let (_peers, lease) = first_lease().await;
        let job = async |_, ()| DONE.map(|()| block(0.03));
        let work = async move {
            run_for(60.0, lease.run_jobs(&options(limit, period), |_| tasks(1000), job)).await;
        };
        tokio::spawn(work).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_that_computes_for_longer_than_the_period_keeps_the_lease() {
    for count in [0, 4] {
        let (_peers, lease) = first_lease().await;
        let load = move |_| {
            block(0.055);
            tasks(count)
        };
        let job = async |_, ()| DONE.map(|()| block(0.03));
        let work = async move {
            run_for(60.0, lease.run_jobs(&options(8, SECOND / 20), load, job)).await;
        };
        tokio::spawn(work).await.unwrap();
    }
}

/// Spends Tokio's whole budget in each poll, like code that reads from a full socket.
async fn stream_for(seconds: u32) {
    for _ in 0..seconds * 5_000 {
        consume_budget().await;
        block(0.000_2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_that_streams_many_rows_does_not_starve_the_running_jobs() {
    let (_peers, lease) = first_lease().await;
    let finished = Cell::new(0);
    let load = async |skipped: Vec<u16>| {
        if !skipped.is_empty() {
            stream_for(4).await;
        }
        tasks(8).await
    };
    let job = async |_, ()| {
        pass(1.2).await;
        finished.set(finished.get() + 1);
        DONE
    };
    let options = JobOptions::new(8, 3 * SECOND).unwrap();
    run_for(4.0, lease.run_jobs(&options, load, job)).await;
    assert_eq!(finished.get(), 8);
}

#[tokio::test(start_paused = true)]
async fn short_jobs_get_their_turns_beside_a_busy_task() {
    let (_peers, lease) = first_lease().await;
    tokio::spawn(async {
        loop {
            block(0.001);
            futures_lite::future::yield_now().await;
        }
    });
    let finished = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&finished);
    let work = tokio::spawn(async move {
        let job = async |_, ()| {
            block(0.000_1);
            counter.fetch_add(1, Ordering::Relaxed);
            DONE
        };
        run_for(1.0, lease.run_jobs(&options(8, SECOND), |_| tasks(10_000), job)).await;
    });
    work.await.unwrap();
    // A wait for Tokio's check of its sockets after each batch would allow only about 130 jobs.
    assert!(finished.load(Ordering::Relaxed) > 2_000, "{finished:?}");
}
