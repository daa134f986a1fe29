//! Work that takes a `CancellationToken` runs in each of the loops.

use std::future::Future;
use tokio_util::sync::CancellationToken;

async fn with_token<F: Future>(
    ended: impl Future,
    work: impl FnOnce(CancellationToken) -> F,
) -> F::Output {
    let token = CancellationToken::new();
    let _cancel_on_drop = token.clone().drop_guard();
    let mut work = std::pin::pin!(work(token.clone()));
    tokio::select! {
        biased;
        _ = ended => token.cancel(),
        result = &mut work => return result,
    }
    work.await
}

/// Waits for the cancellation, and then fails. A loop returns that error in a shutdown, which shows
/// that the work was told to stop and had time to finish.
async fn your_work(token: CancellationToken) -> Result<(), &'static str> {
    token.cancelled().await;
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    Err("finished")
}

/// Returns a worker that shuts down after it has got its lease.
fn worker() -> n_and_i_tokio::Peers<n_and_i_tokio::Partitions> {
    super::join().with_graceful_shutdown(super::settle())
}

#[tokio::test(start_paused = true)]
async fn in_run_singleton() {
    let work = worker().run_singleton(|lease| with_token(lease.ended(), your_work));
    assert_eq!(work.await, Err("finished"));
}

#[tokio::test(start_paused = true)]
async fn in_run_each() {
    let work = worker().run_each(|lease| with_token(lease.ended(), your_work));
    assert_eq!(work.await, Err("finished"));
}

#[tokio::test(start_paused = true)]
async fn in_run_tasks() {
    let load = async |_| Ok::<_, &str>([(7_i64, ())]);
    let source = n_and_i_tokio::tasks::TaskSource::new(load);
    let work = worker().run_tasks(source, |lease| with_token(lease.ended(), your_work));
    assert_eq!(work.await, Err("finished"));
}

#[tokio::test(start_paused = true)]
async fn in_run() {
    let work = worker().run(async |lease| with_token(lease.ended(), your_work).await);
    assert_eq!(work.await, Err("finished"));
}
