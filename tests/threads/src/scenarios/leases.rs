//! `Peers::run` works on whole leases.

use futures_util::future::join_all;
use n_and_i::Peers;

use crate::clock::TICK;
use crate::group::{KEYS, churn, job, pairs, partitions};
use crate::search::{expect, search};

#[test]
fn no_task_has_two_owners_while_workers_with_pairs_join_and_leave() {
    search(100, || churn(pairs, run_leases));
}

#[test]
fn no_partition_has_two_owners_while_workers_join_and_leave() {
    search(100, || churn(partitions, run_leases));
}

async fn run_leases<S>(worker: u32, peers: Peers<S>) {
    let ran = peers.run(async |lease| {
        while lease.is_live() {
            let keys = (0..KEYS).filter(|key| lease.owns(i64::from(*key)));
            join_all(keys.map(|key| job(worker, key))).await;
            expect(lease.may_finish(), "a job may finish");
            lease.pause(TICK).await;
        }
        Ok::<_, ()>(())
    });
    ran.await.unwrap();
}
