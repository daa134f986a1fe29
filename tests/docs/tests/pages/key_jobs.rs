//! `RedisWorker::begin_key_job` gives each key the same owner as `run_jobs`.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures_util::future::join_all;
use n_and_i::pairs::{Action, RedisWorker};
use n_and_i::{BoxError, Config, Instant, JobOptions, Key, boot_time};
use n_and_i_test_support::paused::pairs;
use n_and_i_test_support::{RedisServer, eventually};
use n_and_i_tokio::TestRegistry;
use redis::{Client, Cmd, Connection};
use uuid::Uuid;

/// Not a power of two, so that a truncated id gets another owner.
const WORKERS: usize = 3;

/// A key of the user's own. All devices of a tenant have one owner.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct DeviceId {
    tenant: i64,
    serial: u32,
}

impl Key for DeviceId {
    fn partition_among(&self, count: i32) -> i32 {
        self.tenant.partition_among(count)
    }
}

/// A group of `RedisWorker`s on a real server, stopped at an instant when each has a pair.
struct Snapshot {
    workers: [RedisWorker; WORKERS],
    now: Instant,
}

impl Snapshot {
    fn of_settled_group() -> Self {
        let server = RedisServer::start();
        let mut connection = Client::open(server.url()).unwrap().get_connection().unwrap();
        let config = Config::new("keys", Duration::from_secs(1)).unwrap().with_gap(0.3).unwrap();
        let mut workers = [(); WORKERS].map(|()| RedisWorker::new(&config, boot_time()));
        let now = eventually("each worker has one of the group's pairs", || {
            for worker in &mut workers {
                run_until_idle(worker, &mut connection);
            }
            let now = boot_time();
            let is_settled = workers.iter().all(|worker| {
                worker.begin_pair_job(now).is_some_and(|(pair, _)| pair.n() as usize == WORKERS)
            });
            is_settled.then_some(now)
        });
        Self { workers, now }
    }

    /// Returns the indexes of the workers that begin a job on `key`.
    fn owners<Kind>(&self, key: &impl Key<Kind>) -> Vec<i64> {
        let owners =
            self.workers.iter().filter(|worker| worker.begin_key_job(self.now, key).is_some());
        owners.map(|worker| worker.begin_pair_job(self.now).unwrap().0.i().into()).collect()
    }

    async fn assert_agrees_with_run_jobs<K, Kind>(&self, keys: impl Iterator<Item = K>)
    where
        K: Key<Kind> + Clone + Ord + Debug,
    {
        let keys: Vec<_> = keys.collect();
        let expected = owners_in_run_jobs(&keys).await;
        for key in &keys {
            let owners = self.owners(key);
            assert_matches!(owners[..], [owner] if owner == expected[key], "for the key {key:?}");
        }
    }
}

fn run_until_idle(worker: &mut RedisWorker, connection: &mut Connection) {
    loop {
        match worker.poll(boot_time()) {
            Action::Send(command) => {
                let reply = Cmd::new().arg(command.words()).query(connection);
                worker.handle_reply(boot_time(), command, reply);
            }
            Action::ScheduleAt(_) | Action::Stopped => return,
            Action::Yield(_) | Action::Expire(_) | Action::Warn(_) => {}
        }
    }
}

/// Offers all keys to each worker of a group, and returns the index of the worker that runs each
/// key's job.
async fn owners_in_run_jobs<K, Kind>(keys: &[K]) -> BTreeMap<K, i64>
where
    K: Key<Kind> + Clone + Ord + Debug,
{
    let registry = TestRegistry::new();
    let options = JobOptions::new(8, Duration::from_secs(1)).unwrap();
    let owners = RefCell::new(BTreeMap::new());
    let workers = [(); WORKERS].map(|()| {
        registry.discover(pairs("keys")).unwrap().run(async |lease| {
            let load =
                async |_| Ok::<_, BoxError>(keys.iter().map(|key| (key.clone(), ())).collect());
            let job = async |key, ()| {
                owners.borrow_mut().insert(key, lease.i());
                Ok::<_, BoxError>(())
            };
            lease.run_jobs(&options, load, job).await;
            Ok::<_, BoxError>(())
        })
    });
    let outcome = tokio::time::timeout(Duration::from_secs(30), join_all(workers)).await;
    assert_matches!(outcome, Err(_), "the workers must still be running");
    owners.take()
}

#[tokio::test(start_paused = true)]
async fn begin_key_job_and_run_jobs_choose_the_same_owner_for_each_kind_of_key() {
    let group = Snapshot::of_settled_group();
    group.assert_agrees_with_run_jobs((0..30).map(|number| format!("grüße-{number}"))).await;
    group.assert_agrees_with_run_jobs((0..30).map(|number| Uuid::from_u128(number << 60))).await;
    group.assert_agrees_with_run_jobs((-30..0).chain([i64::MIN])).await;
    group.assert_agrees_with_run_jobs((300_000_000..300_000_030).chain([u64::MAX])).await;
    let devices = (0..30).map(|serial| DeviceId { tenant: (serial / 2).into(), serial });
    group.assert_agrees_with_run_jobs(devices).await;
}
