//! Every id and every name has exactly one owner, which SQL can compute too.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{pending, ready};
use std::time::Duration;

use futures_util::future::join_all;
use n_and_i::{Config, JobOptions, Key, Lease, LookupError, Owner, Peers, TaskSource};
use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_test_support::{Log, Server, Sharing};
use tokio::time::timeout;

use crate::fixtures::events::logged;
use crate::fixtures::spawn::spawn_boxed;

const MINUTE: Duration = Duration::from_secs(60);
/// Ids, each with `abs(id % 3)`.
const IDS: [(i64, i32); 7] =
    [(0, 0), (7, 1), (-7, 1), (-6, 0), (-5, 2), (i64::MAX, 1), (i64::MIN, 2)];
/// Names, each with `('x' || left(md5(name), 7))::bit(28)::int`. Two of them collide.
const NAMES: [(&str, i32); 5] = [
    ("device-34872", 250_135_077),
    ("device-39958", 250_135_077),
    ("feed", 9_655_096),
    ("a", 13_375_323),
    ("https://example.org/ü", 1_258_986),
];

/// Returns three workers of a settled group, each with its lease.
async fn three_workers<S: Sharing>(config: Config<S>) -> Vec<(Peers<S>, Lease<S>)> {
    let server = Server::new();
    let workers = [(); 3].map(|()| join(S::registry(server.link().with_views()), config.clone()));
    pass(40.0).await;
    let with_lease = async |mut peers: Peers<S>| {
        let lease = peers.next().await.unwrap().lease().expect("the group must have settled");
        (peers, lease)
    };
    join_all(workers.map(with_lease)).await
}

fn assert_owns_only<S>(lease: &Lease<S>, number: i32) {
    for (id, owner) in IDS {
        assert_eq!(lease.owns(id), owner == number, "{id} on {lease}");
    }
    for (name, hash) in NAMES {
        assert_eq!(lease.owns_key(name), hash % 3 == number, "{name} on {lease}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_owns_the_ids_and_names_that_its_query_selects() {
    for (_peers, lease) in three_workers(pairs("feeds")).await {
        assert_owns_only(&lease, lease.i().try_into().unwrap());
    }
    for (_peers, lease) in three_workers(partitions(3)).await {
        assert_owns_only(&lease, lease.partitions()[0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_finds_the_owner_of_a_negative_id() {
    let workers = three_workers(partitions(3)).await;
    for (peers, lease) in &workers {
        for (id, partition) in IDS {
            let is_local = matches!(peers.handle().owner_of(&id).await.unwrap(), Owner::Local(_));
            assert_eq!(is_local, lease.owns_partition(partition), "{id}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn run_tasks_runs_an_id_and_its_negation_as_two_tasks() {
    let source = TaskSource::new(async |_| Ok::<_, Infallible>(IDS.map(|(id, _)| (id, ()))));
    let started = RefCell::new(BTreeSet::new());
    let work = join(Server::new().link(), partitions(3)).run_tasks(source, async |task| {
        started.borrow_mut().insert((*task.key(), task.partition()));
        pending::<Result<(), Infallible>>().await
    });
    timeout(MINUTE, work).await.unwrap_err();
    assert_eq!(started.take(), IDS.into());
}

fn all_names() -> impl Future<Output = Result<Vec<(String, ())>, Infallible>> {
    ready(Ok(NAMES.map(|(name, _)| (name.to_owned(), ())).into()))
}

/// The jobs never end, so a name would never get a job if it counted as the same task as another.
#[tokio::test(start_paused = true)]
async fn run_jobs_runs_each_name_on_its_owner_even_if_two_hashes_collide() {
    let options = JobOptions::new(8, Duration::MAX).unwrap();
    let started = RefCell::new(BTreeSet::new());
    let job = |name: String, owner: i32| {
        started.borrow_mut().insert((name, owner));
        pending::<Result<(), Infallible>>()
    };
    let expected = BTreeSet::from(NAMES.map(|(name, hash)| (name.to_owned(), hash % 3)));

    for (_peers, lease) in &three_workers(pairs("feeds")).await {
        let index = lease.i().try_into().unwrap();
        let work = lease.run_jobs(&options, |_| all_names(), |name, ()| job(name, index));
        timeout(MINUTE, work).await.unwrap_err();
    }
    assert_eq!(started.take(), expected);

    let peers = join(Server::new().link(), partitions(3));
    let work = peers.run_jobs(
        &options,
        |_, _| all_names(),
        |name, (), permit| job(name, permit.partition()),
    );
    timeout(MINUTE, work).await.unwrap_err();
    assert_eq!(started.take(), expected);
}

/// A faulty key, which maps to this number whatever the count is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Fixed(i32);

impl Key for Fixed {
    fn partition_among(&self, _: i32) -> i32 {
        self.0
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_out_of_range_has_no_owner_and_is_reported() {
    for number in [-1, 3] {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let peers = join(Server::new().link().with_views(), partitions(3));
        let handle = peers.handle();
        let source = TaskSource::new(async move |_| Ok::<_, &str>([(Fixed(number), ())]));
        let worker = spawn_boxed(peers.run_tasks(source, async |_| Err("no task must start")));
        pass(15.0).await;
        let error = handle.owner_of(&Fixed(number)).await.unwrap_err();
        assert!(matches!(error, LookupError::NoPartition { partition } if partition == number));
        let warning = format!("WARN group=feeds key=Fixed({number}) partition={number}");
        assert_eq!(logged(&log, "task key has no partition").first(), Some(&warning));
        worker.abort();

        for (_peers, lease) in &three_workers(pairs("feeds")).await {
            let load = |_| ready(Ok::<_, &str>(vec![(Fixed(number), ())]));
            let options = JobOptions::new(1, MINUTE).unwrap();
            let work = lease.run_jobs(&options, load, async |_, ()| Err("no job must start"));
            timeout(Duration::from_millis(500), work).await.unwrap_err();
        }
        let failures = logged(&log, "task failed");
        assert_eq!(failures.len(), 3);
        assert!(failures.iter().all(|line| line.contains("another worker owns")), "{failures:?}");
    }
}
