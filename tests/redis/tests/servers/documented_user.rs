//! The manual's Redis user suffices for the operations in which both ways of sharing meet.

use std::collections::HashMap;

use n_and_i::{Config, Registry};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing, eventually_async, quick_pairs};

const NAME: &str = "feed-reader";

/// Creates the manual's user for the group `name`, and returns a URL with its login.
pub(crate) fn create(server: &RedisServer, name: &str) -> String {
    let page = include_str!("../../../../docs/operations/redis.md");
    let acl = page.lines().find(|line| line.starts_with("ACL SETUSER worker")).unwrap();
    server.command::<String>(&acl.replace(NAME, name).split(' ').collect::<Vec<_>>());
    server.url().replace("//", "//worker:password@")
}

fn start() -> (RedisServer, RedisRegistry) {
    let server = RedisServer::start();
    let client = redis::Client::open(create(&server, NAME)).unwrap();
    (server, RedisRegistry::from_client(client))
}

/// Returns a group of one worker.
fn alone<S: Sharing>(registry: impl Registry<S>, config: &Config<S>) -> Group<S> {
    let mut group = Group::of(config);
    group.join(registry, config);
    group
}

/// Waits until the group's worker owns its tasks. Fails as soon as `server` denies a command.
async fn works<S: Sharing>(group: &Group<S>, server: &RedisServer) {
    eventually_async("the worker owns its tasks", || {
        let lease = group.lease(0);
        for mut denial in server.command::<Vec<HashMap<String, redis::Value>>>(&["ACL", "LOG"]) {
            let denied: String = redis::from_redis_value(denial.remove("object").unwrap()).unwrap();
            // The scripts can do without UNLINK, and the client without CLIENT SETINFO.
            assert!(denied == "unlink" || denied.starts_with("client"), "{denied} is denied");
        }
        lease
    })
    .await;
}

async fn moves<S: Sharing>(config: Config<S>) {
    let (old_server, old) = start();
    let (_new_server, new) = start();
    let mut before = alone(S::registry(old.clone()), &config);
    works(&before, &old_server).await;
    let after = alone(S::registry(new).moved_from(old), &config);
    let is_ready = || after.handle(0).status().is_ready.then_some(());
    eventually_async("the new worker finds the old group", is_ready).await;
    before.leave(0).await;
    works(&after, &old_server).await;
}

async fn changes<Old: Sharing, New: Sharing>(old: Config<Old>, new: Config<New>) {
    let (server, registry) = start();
    let mut before = alone(Old::registry(registry.clone()), &old);
    works(&before, &server).await;
    let after = alone(New::registry(registry), &new);
    before.leave(0).await;
    works(&after, &server).await;
}

#[tokio::test]
async fn a_group_moves_as_the_manuals_user() {
    let partitions = quick_pairs(NAME).with_partitions(4).unwrap();
    tokio::join!(moves(quick_pairs(NAME)), moves(partitions));
}

#[tokio::test]
async fn a_group_changes_its_way_of_sharing_as_the_manuals_user() {
    let pairs = quick_pairs(NAME);
    let partitions = pairs.clone().with_partitions(4).unwrap();
    tokio::join!(changes(pairs.clone(), partitions.clone()), changes(partitions, pairs));
}
