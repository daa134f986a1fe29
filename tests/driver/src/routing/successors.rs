//! Whether a stopping worker knows that another one will take its partitions.

use n_and_i::Registry;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Link, Server};
use n_and_i_tokio::Handle;

use super::{Starts, run_each};

/// Returns a store, and its only worker, whose cache shows that it is alone.
async fn lone_worker() -> (Link, Handle) {
    let registry = Server::new().link().with_views().with_latency(0.001);
    let worker = run_each(registry.join("old"));
    pass(40.0).await;
    worker.refresh_owners().await.unwrap();
    (registry, worker)
}

#[tokio::test(start_paused = true)]
async fn a_stopping_worker_detects_a_successor_that_left_the_group_version_unchanged() {
    let successors: [fn(Link) -> Handle; 3] = [
        // A standby without a note, a worker with other parameters, and a worker that moves.
        |registry| run_each(join(registry, partitions(4))),
        |registry| run_each(join(registry, partitions(7))),
        |old| run_each(join(Server::new().link().with_views().moved_from(old), partitions(4))),
    ];
    for (index, start) in successors.into_iter().enumerate() {
        let (registry, worker) = lone_worker().await;
        let _successor = start(registry);
        pass(2.0).await;
        worker.stop();
        worker.refresh_owners().await.unwrap();
        assert!(!worker.stops_without_successor(), "successor {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_worker_detects_a_successor_that_starts_after_the_stop() {
    let (registry, worker) = lone_worker().await;
    // The permit keeps the group alive, so the successor is refused.
    let _permit = super::permit(&worker, 0).await;
    worker.stop();
    pass(1.0).await;
    worker.refresh_owners().await.unwrap();
    assert!(worker.stops_without_successor());

    let _successor = run_each(join(registry, partitions(7)));
    pass(1.0).await;
    worker.refresh_owners().await.unwrap();
    assert!(!worker.stops_without_successor());
}
