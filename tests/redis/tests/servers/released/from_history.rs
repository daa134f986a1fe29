//! The scripts of a release and the current ones serve one group. `tests/released/tests/balancing`
//! adds that release's planner and driver.

use std::time::Duration;

use n_and_i::partitions::{self, Says, ViewReply, ViewRequest};
use n_and_i::{Config, Registry as _, WorkerId};
use n_and_i_test_support::{Group, RedisServer, Sharing, check_placement, check_routing};
use n_and_i_tokio::discover;
use n_and_i_tokio::routing::gateway;

use super::registry::{Release, start, start_on};

async fn upgrade_and_roll_back<S: Sharing>(release: Release, config: Config<S>) {
    upgrade_and_roll_back_on(RedisServer::start(), release, config).await;
}

/// Replaces three released workers one by one, and then rolls back. The group settles after each
/// step.
async fn upgrade_and_roll_back_on<S: Sharing>(
    server: RedisServer,
    release: Release,
    config: Config<S>,
) {
    let (_server, released, current) = start_on(server, release).await;
    let mut group = Group::of(&config);
    for _ in 0..3 {
        group.join(released.clone(), &config);
    }
    group.settled().await;
    for worker in 0..6 {
        if worker < 3 {
            group.join(current.clone(), &config);
        } else {
            group.join(released.clone(), &config);
        }
        group.leave(worker).await;
        group.settled().await;
    }
    group.check();
}

fn config() -> Config {
    Config::new("versions", Duration::from_millis(500)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_pairs_is_upgraded_and_rolled_back() {
    // The wide gap tolerates delays on a busy machine.
    upgrade_and_roll_back(Release::of("e2be5b0"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_pairs_and_receipts_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("bbe39788"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_the_pairs_scripts_of_a8f72b1e_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("a8f72b1e"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_max_partitions_is_upgraded_and_rolled_back() {
    let config = config().with_partitions(12).unwrap().with_max_partitions(4).unwrap();
    upgrade_and_roll_back(Release::of("e2be5b0"), config).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_the_pairs_scripts_of_46ec94ab_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("46ec94ab"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_the_pairs_scripts_of_33865cb8_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("33865cb8"), config().with_gap(0.4).unwrap()).await;
}

/// They are the same since `078681eb`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_the_pairs_scripts_of_2d784b66_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("2d784b66"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_the_pairs_scripts_of_c2acb50e_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("c2acb50e"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_the_pairs_scripts_of_da407262_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(Release::of("da407262"), config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn groups_on_a_server_without_an_id_are_upgraded_and_rolled_back() {
    for release in ["46ec94ab", "33865cb8", "2d784b66", "c2acb50e", "da407262"].map(Release::of) {
        let pairs = config().with_gap(0.4).unwrap();
        upgrade_and_roll_back_on(RedisServer::start_without_id(), release, pairs).await;
        let partitions = config().with_partitions(12).unwrap();
        upgrade_and_roll_back_on(RedisServer::start_without_id(), release, partitions).await;
    }
}

/// Only groups of over 32 workers read the log `grants`, so the groups in this file never do.
#[tokio::test]
async fn released_and_current_scripts_read_each_others_entries_in_the_grant_log() {
    let (_server, released, current) = start(Release::of("bb351fdb")).await;
    let config = Config::new("versions", Duration::from_secs(600)).unwrap();
    let config = config.with_partitions(12).unwrap();
    let group = config.group();
    let mut request = partitions::Request::new(WorkerId::from_u128(0), Says::Stays);
    let answer = released.lease(group, request.clone()).await.unwrap();
    let partitions::Answer::NewEra { era, number, .. } = answer else { panic!("{answer:?}") };
    request.era = Some(era);
    request.over = number;
    // A worker's first request in an era gets a new token.
    let mut join = |worker| {
        request.worker = WorkerId::from_u128(worker);
        request.number += 1;
        request.clone()
    };

    released.lease(group, join(0)).await.unwrap();
    let reply = current.view(group, ViewRequest::Read).await.unwrap();
    let ViewReply::View(before) = reply else { panic!("{reply:?}") };
    current.lease(group, join(1)).await.unwrap();
    released.lease(group, join(2)).await.unwrap();
    current.lease(group, join(3)).await.unwrap();

    let read = ViewRequest::ReadChanges { era, token: before.token.unwrap(), workers: Vec::new() };
    for reply in [released.view(group, read.clone()).await, current.view(group, read).await] {
        let Ok(ViewReply::Changes { view, .. }) = reply else { panic!("{reply:?}") };
        let mut changed: Vec<_> = view.workers.iter().map(|worker| worker.id.as_u128()).collect();
        changed.sort_unstable();
        assert_eq!(changed, [1, 2, 3]);
    }
}

async fn check_mixed_placement(release: Release) {
    let (server, released, current) = start(release).await;
    let join = |index, config| match index {
        1 => discover(released.clone(), config).unwrap(),
        _ => discover(current.clone(), config).unwrap(),
    };
    check_placement(join, || server.command(&["FLUSHALL"]));
}

async fn check_mixed_routing(release: Release) {
    let (server, released, current) = start(release).await;
    check_routing(
        |index, config| match index {
            1 => discover(released.clone(), config).unwrap(),
            _ => discover(current.clone(), config).unwrap(),
        },
        |config| gateway(released.clone(), config).unwrap(),
        || server.command(&["FLUSHALL"]),
    );
}

macro_rules! groups_with_partitions {
    ($module:ident, $commit:literal) => {
        mod $module {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_group_balanced_by_count_is_upgraded_and_rolled_back() {
                upgrade_and_roll_back(Release::of($commit), config().with_partitions(12).unwrap())
                    .await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_group_balanced_by_load_is_upgraded_and_rolled_back() {
                let config = config().with_partitions(12).unwrap().with_load_balancing();
                upgrade_and_roll_back(Release::of($commit), config).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "long run in real time"]
            async fn partitions_are_reassigned_on_uneven_load_a_drain_or_a_worker_failure() {
                check_mixed_placement(Release::of($commit)).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn workers_and_a_released_gateway_find_the_owners() {
                check_mixed_routing(Release::of($commit)).await;
            }
        }
    };
}

groups_with_partitions!(of_869f397, "869f397");
groups_with_partitions!(of_e2be5b0, "e2be5b0");
groups_with_partitions!(of_bb351fdb, "bb351fdb");
groups_with_partitions!(of_bd156259, "bd156259");
groups_with_partitions!(of_a8f72b1e, "a8f72b1e");
groups_with_partitions!(of_46ec94ab, "46ec94ab");
// The scripts for partitions are the same since `33865cb8`.
groups_with_partitions!(of_2d784b66, "2d784b66");
groups_with_partitions!(of_c2acb50e, "c2acb50e");
groups_with_partitions!(of_da407262, "da407262");
