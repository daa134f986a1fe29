//! An adapter that was written for `c2acb50e`, and so knows no echo, works with the current code.

use std::time::Duration;

use n_and_i::partitions::{self, Says, ViewRequest};
use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{Config, HandOff, RegistrationError, Registry, Request, Stamp, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing};

// `c2acb50e` still had this example of `scripts::Client`.
use crate::v0_1_6::adapter::Adapter;

/// Records each successful call of the adapter. Replies hold the server's time, so it keeps only
/// their first word and their number of words.
struct Recorder {
    adapter: Adapter,
    lines: String,
}

impl Client for Recorder {
    async fn run(
        &mut self,
        command: &'static str,
        script: &'static str,
        call: &Call,
    ) -> Result<Answer, RegistrationError> {
        let answer = (&self.adapter).run(command, script, call).await?;
        if let Answer::Text(reply) = &answer {
            let Call { key, arguments, .. } = call;
            let words: Vec<_> = reply.split_whitespace().collect();
            let (first, count) = (words[0], words.len());
            self.lines += &format!("{command} {key} {arguments:?} -> {first} ({count} words)\n");
        }
        Ok(answer)
    }
}

/// `calls.txt` is what this test records with the crates of `c2acb50e`.
#[tokio::test]
async fn the_adapter_sees_the_calls_and_replies_of_its_release() {
    let server = RedisServer::start();
    let client = &mut Recorder { adapter: Adapter::new(server.client()), lines: String::new() };
    let config = |name| {
        Config::new(name, Duration::from_secs(3_600)).unwrap().with_worker_name("one").unwrap()
    };
    let pairs = config("pairs");
    let [legacy, leases] =
        ["legacy", "leases"].map(|name| config(name).with_partitions(4).unwrap());
    let worker = WorkerId::from_u128(1);

    scripts::hand_off(client, pairs.group(), worker, HandOff::StandBy).await.unwrap();
    for group in [pairs.group(), legacy.group()] {
        let request = Request::new(group, Stamp::from_u128(2), None).with_worker(worker);
        scripts::register(client, &request).await.unwrap();
    }
    let request = partitions::Request::new(worker, Says::Stays);
    scripts::lease(client, leases.group(), &request).await.unwrap();
    scripts::view(client, leases.group(), &ViewRequest::Read).await.unwrap();
    assert_eq!(client.lines, include_str!("v0_1_20/calls.txt"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_adapter_shares_a_group_with_ours() {
    share_groups_with_ours(Adapter::new).await;
}

/// Runs an adapter beside `RedisRegistry`, with pairs and with partitions.
pub(crate) async fn share_groups_with_ours<R: Registry>(adapter: fn(redis::Client) -> R) {
    async fn share<S: Sharing, R: Registry>(adapter: fn(redis::Client) -> R, config: Config<S>) {
        let server = RedisServer::start();
        let mut group = Group::of(&config);
        group.join(adapter(server.client()), &config);
        let ours = group.join(RedisRegistry::from_client(server.client()), &config);
        group.settled().await;
        group.leave(ours).await;
        group.settled().await;
        group.check();
    }
    let config = Config::new("mixed", Duration::from_secs(1)).unwrap();
    tokio::join!(
        share(adapter, config.clone().with_gap(0.4).unwrap()),
        share(adapter, config.with_partitions(12).unwrap())
    );
}
