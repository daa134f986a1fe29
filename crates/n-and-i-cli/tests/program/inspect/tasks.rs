//! Workers on `run_tasks`, observed by `inspect`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::{Config, Task, TaskSource};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, eventually};
use n_and_i_tokio::discover;
use tokio::runtime::{Builder, Runtime};

use super::{has_problems, look, report};

const PARTITIONS: i32 = 31;
const BAD_PARTITION: i32 = 17;

type Runs = Arc<Mutex<Vec<Task<i32, ()>>>>;

/// Starts a worker of the group x, with one task per partition. It runs until the result is
/// dropped.
fn worker(server: &RedisServer, runs: Runs) -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let config = Config::new("x", Duration::from_secs(1)).unwrap();
    let config = config.with_partitions(PARTITIONS).unwrap();
    let source = TaskSource::new(async |partitions: Vec<i32>| {
        if partitions.contains(&BAD_PARTITION) {
            return Err("unexpected null in column url");
        }
        Ok(partitions.into_iter().map(|key| (key, ())))
    });
    let entered = runtime.enter();
    let peers = discover(RedisRegistry::from_client(server.client()), config).unwrap();
    runtime.spawn(peers.run_tasks(source, async move |task| {
        runs.lock().unwrap().push(task.clone());
        task.ended().await;
        std::io::Result::Ok(())
    }));
    drop(entered);
    runtime
}

#[test]
fn only_the_partition_with_a_bad_row_is_named() {
    let (server, runs) = (RedisServer::start(), Runs::default());
    let _workers = [(); 2].map(|()| worker(&server, Arc::clone(&runs)));
    let report = eventually("all other tasks run, and one partition is named", || {
        // Each report costs a process.
        std::thread::sleep(Duration::from_millis(400));
        let report = report(&server.url(), &[]);
        let live = runs.lock().unwrap().iter().filter(|task| task.is_live()).count();
        let failing = report["failing"].as_array()?.len();
        (report["state"] == "settled" && live == 30 && failing == 1).then_some(report)
    });
    assert_eq!(report["failing"][0]["partition"], BAD_PARTITION);
    let problem = "in partition 17: loading tasks failed: unexpected null in column url";
    has_problems(&report, &[problem]);
    let (code, text) = look(&server.url(), &[]);
    assert!(code == Some(1) && text.contains(problem), "{text}");
}
