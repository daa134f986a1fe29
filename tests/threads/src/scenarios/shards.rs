//! Requests change the state of `Shards` while its partitions move.

use std::pin::pin;

use futures_util::future::select;
use n_and_i::{Shard, Shards};

use crate::clock::{TICK, up_to};
use crate::group::{KEYS, churn, facts, if_retained, job, partitions, run_each, with_requests};
use crate::search::{expect, search};

#[test]
fn lookups_find_shards_kept_through_a_rebalance_and_every_write_is_saved() {
    search(300, shards);
}

async fn shards() {
    churn(partitions, async |worker, peers| {
        let shards = Shards::new(peers.handle()).with_save_interval(TICK * 9);
        let served = shards.clone();
        let work = run_each(worker, peers, async move |partition| {
            let key = partition.number();
            // Loading the state takes a while.
            select(up_to(20), pin!(partition.ended())).await;
            let save = async move |shard: Shard<u64>| {
                let count = shard.with(|count| *count)?;
                up_to(1).await;
                facts(key, |facts| facts.saved = count);
                Ok(())
            };
            served.serve(&partition, facts(key, |facts| facts.saved), save).await
        });
        let request = move |key| {
            if_retained(worker, key, "`local` finds a retained partition", async move {
                let Ok(shard) = shards.local(&key).await else { return false };
                job(worker, key).await;
                expect(shard.with(|count| *count += 1).is_ok(), "a guard stays valid");
                facts(key, |facts| facts.seen += 1);
                true
            })
        };
        with_requests(work, request).await;
    })
    .await;
    for key in 0..KEYS {
        expect(facts(key, |facts| facts.saved == facts.seen), "every write is saved");
    }
}
