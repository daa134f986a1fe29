//! A rebalance that waits for failing saves.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use n_and_i::{Config, Shards};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;
use n_and_i_tokio::discover;
use tokio::runtime::Builder;

use super::{IDLE, exec, is_healthy, list, owned, wait_until};

#[test]
fn a_rebalance_that_waits_for_saves_is_a_finding() {
    let server = RedisServer::start();
    let url = server.url();
    let is_away = Arc::new(AtomicBool::new(true));
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let config = Config::new("x", Duration::from_secs(1)).unwrap().with_partitions(4).unwrap();
        let registry = RedisRegistry::from_client(redis::Client::open(url.as_str()).unwrap());
        let peers = discover(registry, config).unwrap();
        let shards = Shards::new(peers.handle()).with_save_interval(Duration::from_millis(100));
        let is_away = Arc::clone(&is_away);
        tokio::spawn(peers.run_each(async move |partition| {
            let save = async |_| {
                if is_away.load(Ordering::Relaxed) {
                    return Err(io::Error::other("the database is away"));
                }
                Ok(())
            };
            shards.serve(&partition, (), save).await
        }));
    });
    wait_until(&url, "the saves fail", |report| list(&report["failing"]).len() == 4);

    let _newcomer = exec(&url, "--partitions=4", IDLE);
    wait_until(&url, "the finding explains the imbalance", |report| {
        let finding = report["findings"][0].to_string();
        owned(report).contains(&4)
            && finding.contains("has 2 more than its share")
            && finding.contains("a rebalance waits for partitions whose saves fail")
    });

    is_away.store(false, Ordering::Relaxed);
    wait_until(&url, "the group settles", |report| is_healthy(report, 2));
}
