//! The scripts of the last release and the current ones serve one group. Both run under the current
//! driver and planner.

use std::time::Duration;

use n_and_i::partitions::{self, Says, ViewReply, ViewRequest};
use n_and_i::{Config, LeaseStore, Partitions, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing, check_placement, check_routing};
use n_and_i_tokio::discover;
use n_and_i_tokio::routing::gateway;

use super::Previous;

async fn registries(server: &RedisServer) -> (Previous, RedisRegistry) {
    (Previous::connect(server).await, RedisRegistry::from_client(server.client()))
}

/// Replaces three workers of the last release one by one, and then rolls back. The group settles
/// after each step.
async fn upgrade_and_roll_back<S: Sharing>(server: RedisServer, config: Config<S>) {
    let (previous, current) = registries(&server).await;
    let mut group = Group::of(&config);
    for _ in 0..3 {
        group.join(S::registry(previous.clone()), &config);
    }
    group.settled().await;
    for worker in 0..6 {
        if worker < 3 {
            group.join(S::registry(current.clone()), &config);
        } else {
            group.join(S::registry(previous.clone()), &config);
        }
        group.leave(worker).await;
        group.settled().await;
    }
    group.check();
}

fn config() -> Config {
    Config::new("versions", Duration::from_millis(500)).unwrap()
}

fn pairs() -> Config {
    // The wide gap tolerates delays on a busy machine.
    config().with_gap(0.4).unwrap()
}

fn partitions() -> Config<Partitions> {
    config().with_partitions(12).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_pairs_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(RedisServer::start(), pairs()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_balanced_by_count_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(RedisServer::start(), partitions()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_balanced_by_load_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(RedisServer::start(), partitions().with_load_balancing()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_max_partitions_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(RedisServer::start(), partitions().with_max_partitions(4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn groups_on_a_server_without_an_id_are_upgraded_and_rolled_back() {
    upgrade_and_roll_back(RedisServer::start_without_id(), pairs()).await;
    upgrade_and_roll_back(RedisServer::start_without_id(), partitions()).await;
}

/// Only groups of over 32 workers read the log `grants`, so the groups in this file never do.
#[tokio::test]
async fn previous_and_current_scripts_read_each_others_entries_in_the_grant_log() {
    let server = RedisServer::start();
    let (previous, current) = registries(&server).await;
    let config = Config::new("versions", Duration::from_secs(600)).unwrap();
    let config = config.with_partitions(12).unwrap();
    let group = config.group();
    let mut request = partitions::Request::new(WorkerId::from_u128(0), Says::Stays);
    let answer = previous.execute(group, request.clone()).await.unwrap();
    let partitions::Answer::NewEra { era, number, .. } = answer else { panic!("{answer:?}") };
    request.era = Some(era);
    request.over = number;
    // A worker's first request in an era gets a new token.
    let mut join = |worker| {
        request.worker = WorkerId::from_u128(worker);
        request.number += 1;
        request.clone()
    };

    previous.execute(group, join(0)).await.unwrap();
    let reply = current.execute_view(group, ViewRequest::Read).await.unwrap();
    let ViewReply::View(before) = reply else { panic!("{reply:?}") };
    current.execute(group, join(1)).await.unwrap();
    previous.execute(group, join(2)).await.unwrap();
    current.execute(group, join(3)).await.unwrap();

    let read = ViewRequest::ReadChanges { era, token: before.token.unwrap(), workers: Vec::new() };
    for reply in
        [previous.execute_view(group, read.clone()).await, current.execute_view(group, read).await]
    {
        let Ok(ViewReply::Changes { view, .. }) = reply else { panic!("{reply:?}") };
        let mut changed: Vec<_> = view.workers.iter().map(|worker| worker.id.as_u128()).collect();
        changed.sort_unstable();
        assert_eq!(changed, [1, 2, 3]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long run in real time"]
async fn partitions_are_reassigned_on_uneven_load_a_drain_or_a_worker_failure() {
    let server = RedisServer::start();
    let (previous, current) = registries(&server).await;
    let join = |index, config| match index {
        1 => discover(previous.clone(), config).unwrap(),
        _ => discover(current.clone(), config).unwrap(),
    };
    check_placement(join, || server.command(&["FLUSHALL"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_and_a_gateway_of_the_last_release_find_the_owners() {
    let server = RedisServer::start();
    let (previous, current) = registries(&server).await;
    check_routing(
        |index, config| match index {
            1 => discover(previous.clone(), config).unwrap(),
            _ => discover(current.clone(), config).unwrap(),
        },
        |config| gateway(previous.clone(), config).unwrap(),
        || server.command(&["FLUSHALL"]),
    );
}
