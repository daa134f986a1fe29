//! What it costs when many partitions start at once.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use n_and_i::Shards;
use n_and_i_tokio::TestRegistry;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::group::{self, count};

pub(crate) const REQUESTS_PER_PARTITION: u32 = 4;

/// The partitions that move in the rebalance, which are half of the group's.
pub(crate) const MOVED: u32 = 8_192;

/// Lets requests wait for every partition of a `Shards`, whose loads then end one after another.
pub(crate) fn wait_for_loads(partitions: u32) {
    let runtime = group::runtime();
    // Each permit lets one load end.
    let loads = Arc::new(Semaphore::new(0));
    let shards = runtime.block_on(async {
        let peers = TestRegistry::new().discover(group::config(partitions)).expect("a runtime");
        let shards = Shards::new(peers.handle());
        let served = shards.clone();
        let loads = Arc::clone(&loads);
        tokio::spawn(peers.run_each(async move |partition| {
            loads.acquire().await.expect("it is never closed").forget();
            served.serve_without_save(&partition, ()).await
        }));
        group::settle().await;
        shards
    });

    count(&runtime, async {
        let mut requests = JoinSet::new();
        for key in 0..u64::from(partitions * REQUESTS_PER_PARTITION) {
            let shards = shards.clone();
            requests.spawn(async move { shards.local(&key).await.map(drop) });
        }
        // Virtual time passes only when all requests wait.
        tokio::time::sleep(Duration::from_millis(1)).await;
        for _ in 0..partitions {
            loads.add_permits(1);
            for _ in 0..REQUESTS_PER_PARTITION {
                let request = requests.join_next().await.expect("a request is left");
                request.expect("it does not panic").expect("its partition is loaded");
            }
        }
    });
}

/// Lets a second worker join, until it works on its share. The count includes both workers, the
/// registry, and the few renewals that carry the handover.
pub(crate) fn rebalance() {
    let runtime = group::runtime();
    let registry = runtime.block_on(async { TestRegistry::new() });
    let config = group::config(2 * MOVED).with_standby(Duration::ZERO);
    let start_worker = async |share| {
        let peers = registry.discover(config.clone()).expect("a runtime");
        let started = Arc::new(Semaphore::new(0));
        let counter = Arc::clone(&started);
        tokio::spawn(peers.run_each(async move |partition| {
            counter.add_permits(1);
            partition.ended().await;
            Ok::<_, Infallible>(())
        }));
        started.acquire_many(share).await.expect("it is never closed").forget();
    };
    runtime.block_on(start_worker(2 * MOVED));
    count(&runtime, start_worker(MOVED));
}
