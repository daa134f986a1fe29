//! Requests ask for the status and for permits, beside the partition tasks.

use futures_util::FutureExt;
use futures_util::future::join3;
use n_and_i::{Owner, ShardError, Shards};

use crate::clock::{TICK, now};
use crate::group::{churn, if_retained, job, partitions, run_each, with_requests};
use crate::scheduler::one_in;
use crate::search::{expect, search};

#[test]
fn lookups_find_partitions_kept_through_a_rebalance_and_permits_are_exclusive() {
    search(300, permits);
}

async fn permits() {
    churn(partitions, async |worker, peers| {
        let handle = peers.handle();
        let work = run_each(worker, peers, async move |partition| {
            while partition.is_live() {
                job(worker, partition.number()).await;
                expect(partition.may_finish(), "a job may finish");
                partition.pause(TICK * 3).await;
            }
            Ok(())
        });
        let request = async move |key: i32| {
            let status = async { handle.status().partitions.contains(&key) };
            let lookup = async {
                let Ok(Owner::Local(permit)) = handle.owner_of(&key).await else {
                    return false;
                };
                job(worker, key).await;
                expect(permit.may_finish(), "a permit stays valid");
                true
            };
            // These shards are never served, so `local` always checks the lease and then waits.
            let shards = Shards::<()>::new(handle.clone());
            let local = async {
                !matches!(shards.local(&key).now_or_never(), Some(Err(ShardError::NotOwner { .. })))
            };
            join3(
                if_retained(worker, key, "`status` lists a retained partition", status),
                if_retained(worker, key, "`local` waits for a retained partition", local),
                if_retained(worker, key, "`owner_of` finds a retained partition", lookup),
            )
            .await;
            if one_in(8) {
                let began = now();
                handle.refresh_owners().await.ok();
                expect(now() - began < 20, "a refresh is prompt");
            }
        };
        with_requests(work, request).await;
    })
    .await;
}
