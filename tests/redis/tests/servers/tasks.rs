//! `run_tasks` and `run_singleton` on Redis.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, changing_tasks};
use n_and_i_tokio::{Config, TaskSource, discover};

#[tokio::test]
async fn tasks_and_singletons_move_between_workers() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    changing_tasks::check_on_tokio(registry).await;
}

#[tokio::test]
async fn tasks_start_no_faster_than_their_limit() {
    let server = RedisServer::start();
    let config = Config::new("paced", Duration::from_secs(1)).unwrap().with_partitions(7).unwrap();
    let peers = discover(RedisRegistry::from_client(server.client()), config).unwrap();
    let source = TaskSource::new(async |_| Ok::<_, Infallible>((0..200).map(|key| (key, ()))));
    let (handle, starts) = (peers.handle(), Mutex::new(Vec::new()));
    let work = peers.run_tasks(source.with_max_start_rate(100).unwrap(), async |task| {
        starts.lock().unwrap().push(Instant::now());
        if starts.lock().unwrap().len() == 200 {
            handle.stop();
        }
        task.ended().await;
        Ok::<_, Infallible>(())
    });
    let began = Instant::now();
    tokio::time::timeout(Duration::from_secs(60), work).await.unwrap().unwrap();
    // A new group waits for two intervals, and 11 tasks may start together. A stall can only add
    // time.
    assert!(starts.lock().unwrap()[199] >= began + Duration::from_millis(2_000 + 1_890));
}
