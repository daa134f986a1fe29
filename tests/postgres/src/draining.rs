//! Drains on the schema of release 601fc46.

use std::time::Duration;

use n_and_i::{Config, WorkerState};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{Workload, eventually_async, partition_counts};
use n_and_i_tokio::discover;

use super::views::released_database;

/// The released functions count the vacancy of a drained worker as a member.
#[tokio::test]
async fn one_worker_resumes_if_all_drain_at_once_on_the_released_schema() {
    let (_database, _, pool) = released_database().await;
    let registry = PostgresRegistry::connect(&pool).await.unwrap();
    let config =
        Config::new("old", Duration::from_millis(400)).unwrap().with_partitions(4).unwrap();
    let workload = Workload::new(Duration::from_millis(50), 1.0);
    let workers = [0, 1].map(|index| {
        let peers = discover(registry.clone(), config.clone()).unwrap();
        let handle = peers.handle();
        tokio::spawn(workload.clone().run(index, peers));
        handle
    });
    eventually_async("both work", || (partition_counts(&workers) == [2, 2]).then_some(())).await;
    for worker in &workers {
        worker.drain().unwrap();
    }
    eventually_async("one resumes", || {
        workers.iter().find(|worker| worker.status().state == WorkerState::Active)
    })
    .await;
}
