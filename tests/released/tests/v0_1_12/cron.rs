//! A cron scheduler only signals its ticks, and the singleton runs the job.

use n_and_i_tokio::{BoxError, Partitions, Peers};
use tokio::sync::Notify;

async fn run_on<F: Future<Output = Result<(), BoxError>>>(
    tick: &Notify,
    peers: Peers<Partitions>,
    job: &impl Fn() -> F,
) -> Result<(), BoxError> {
    let work = peers.run_singleton(async |lease| loop {
        tokio::select! {
            biased;
            () = lease.ended() => return Ok(()),
            () = tick.notified() => job().await?,
        }
    });
    work.await
}

#[tokio::test(start_paused = true)]
async fn the_job_runs_once_for_each_tick_while_the_worker_has_the_lease() {
    let peers = super::join();
    let handle = peers.handle();
    let tick = Notify::new();
    let runs = std::cell::Cell::new(0);
    let job = || async {
        runs.set(runs.get() + 1);
        Ok(())
    };
    let scheduler = async {
        // The worker has no lease yet, so it skips this tick.
        tick.notify_waiters();
        super::settle().await;
        for _ in 0..3 {
            tick.notify_waiters();
            super::settle().await;
        }
        handle.shutdown();
    };
    let (result, ()) = tokio::join!(biased; run_on(&tick, peers, &job), scheduler);
    result.unwrap();
    assert_eq!(runs.get(), 3);
}
