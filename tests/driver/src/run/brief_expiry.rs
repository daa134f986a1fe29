//! A lease expires, and the worker regains the partition before the drain deadline.

use std::future::pending;
use std::io;
use std::sync::mpsc::channel;
use std::time::Duration;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::Partition;

use crate::fixtures::spawn::spawn_boxed;

/// Runs `work` on one partition through a brief expiry. Returns how often it was started, and
/// asserts that its latest run is live in the end.
async fn starts_of<F>(work: fn(Partition) -> F) -> usize
where
    F: Future<Output = ()> + Send + 'static,
{
    let (link, log) = (Server::new().link(), Log::default());
    let _logging = tracing::subscriber::set_default(log.clone());
    let (sender, runs) = channel();
    spawn_boxed(join(link.clone(), partitions(1)).run_each(async move |partition| {
        sender.send(partition.clone()).unwrap();
        work(partition).await;
        io::Result::Ok(())
    }));
    pass(22.0).await;
    let first = runs.try_recv().unwrap();
    link.cut_for(first.remaining().as_secs_f64() + 0.1).await;
    assert_eq!(log.count("lease expired"), 1);
    pass(30.0).await;
    let runs: Vec<_> = [first].into_iter().chain(runs.try_iter()).collect();
    assert!(runs.last().unwrap().is_live());
    runs.len()
}

#[tokio::test(start_paused = true)]
async fn work_in_a_long_job_continues() {
    assert_eq!(starts_of(|_| pending()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn work_that_only_pauses_or_asks_whether_it_may_finish_continues() {
    let starts = starts_of(|partition| async move {
        while partition.may_finish() && partition.drain_window().is_open() {
            partition.pause(Duration::from_secs(1)).await;
            pass(0.01).await;
        }
    });
    assert_eq!(starts.await, 1);
}

/// The loop quits, but the work does not return, as if another of its loops were in a long job.
#[tokio::test(start_paused = true)]
async fn work_restarts_if_is_live_has_reported_the_expiry() {
    let starts = starts_of(|partition| async move {
        while partition.is_live() {
            pass(0.01).await;
        }
        pending::<()>().await;
    });
    assert_eq!(starts.await, 2);
}

#[tokio::test(start_paused = true)]
async fn work_restarts_if_remaining_has_reported_the_expiry() {
    let starts = starts_of(|partition| async move {
        while !partition.remaining().is_zero() {
            pass(0.01).await;
        }
        pending::<()>().await;
    });
    assert_eq!(starts.await, 2);
}

#[tokio::test(start_paused = true)]
async fn work_restarts_if_ended_has_reported_the_expiry_to_a_spawned_task() {
    let starts = starts_of(|partition| async move {
        tokio::spawn(partition.ended());
        pending::<()>().await;
    });
    assert_eq!(starts.await, 2);
}
