//! What a rebalance costs the permits that wait for their expiry.

use std::convert::Infallible;
use std::time::Duration;

use n_and_i::Owner;
use n_and_i_tokio::TestRegistry;

use crate::group::{self, count};

pub(crate) const PERMITS: u32 = 2_000;

/// The permits' partition. The first worker retains it, so no permit delays a release.
const RETAINED: i32 = 1;

/// Lets a second worker join, while the first one's permits wait in `expired`. The partitions'
/// tasks end one after another, so that each partition is released by itself.
pub(crate) fn wait_through_join(partitions: u32) {
    let runtime = group::runtime();
    let registry = runtime.block_on(async { TestRegistry::new() });
    let config = group::config(partitions).with_standby(Duration::ZERO);
    let start_worker = async || {
        let peers = registry.discover(config.clone()).expect("a runtime");
        let handle = peers.handle();
        tokio::spawn(peers.run_each(async |partition| {
            partition.ended().await;
            let delay = Duration::from_millis(partition.number().unsigned_abs().into());
            tokio::time::sleep(delay).await;
            Ok::<_, Infallible>(())
        }));
        group::settle().await;
        handle
    };
    let first = runtime.block_on(start_worker());
    runtime.block_on(async {
        for _ in 0..PERMITS {
            let Ok(Owner::Local(permit)) = first.owner_of(&RETAINED).await else {
                panic!("the only worker owns every partition");
            };
            tokio::spawn(async move { permit.expired().await });
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    });
    count(&runtime, async {
        let second = start_worker().await;
        assert!(!second.status().partitions.is_empty());
    });
    let retained = first.status().partitions;
    assert!(retained.contains(&RETAINED), "{retained:?}");
}
