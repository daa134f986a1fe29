//! `run_tasks`: a loader whose filter loses tasks is reported, and a correct loader is not.

mod correct_loaders;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Link, Log, Server};
use n_and_i_tokio::tasks::{Reloader, TaskSource};
use n_and_i_tokio::{Config, Handle, Partitions};
use tokio::time::Instant;
use tracing::subscriber::DefaultGuard;

use super::{logged, warnings};
use crate::fixtures::spawn::spawn_boxed;

const COUNT: i32 = 7;
const WRONG: &str = "the loader's filter is wrong";

/// Says whether a query for this partition selects the row with this key.
type Filter = fn(i32, i32) -> bool;

const EXACT: Filter = |key, partition| key % COUNT == partition;
/// Selects the rows of two neighbouring partitions.
const COARSE: Filter = |key, partition| key % COUNT / 2 == partition / 2;
const NO_FILTER: Filter = |_, _| true;
/// Selects by an id, which is not the key.
const OTHER_COLUMN: Filter = |key, partition| (key + 3) % COUNT == partition;
/// Is right for the keys below `COUNT`.
const OTHER_COUNT: Filter = |key, partition| key % (COUNT + 1) == partition;

/// What goes wrong in a call for a single partition.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Incident {
    Error,
    Panic,
    Hang,
    Delete(i32),
    /// A replica that lacks this row answers the call.
    Lack(i32),
}

struct Table {
    keys: BTreeSet<i32>,
    filter: Filter,
    /// This row fails each call that selects it.
    undecodable: Option<i32>,
    /// One for each of the next calls for a single partition.
    incidents: VecDeque<Incident>,
    calls: Vec<Vec<i32>>,
    started: Vec<i32>,
}

/// Workers that share a table with the keys from 0 to 20.
struct Deployment {
    table: Arc<Mutex<Table>>,
    registry: Link,
    config: Config<Partitions>,
    period: Duration,
    workers: Vec<(Handle, Reloader<i32>)>,
    log: Log,
    _logging: DefaultGuard,
}

impl Deployment {
    fn new(filter: Filter) -> Self {
        let table = Table {
            keys: (0..=20).collect(),
            filter,
            undecodable: None,
            incidents: VecDeque::new(),
            calls: Vec::new(),
            started: Vec::new(),
        };
        let log = Log::default();
        Self {
            table: Arc::new(Mutex::new(table)),
            registry: Server::new().link().with_views(),
            config: partitions(COUNT),
            period: Duration::from_hours(1),
            workers: Vec::new(),
            _logging: tracing::subscriber::set_default(log.clone()),
            log,
        }
    }

    /// Adds workers, and waits until they have loaded their partitions.
    async fn add_workers(&mut self, count: usize) {
        for _ in 0..count {
            let (loading, running) = (Arc::clone(&self.table), Arc::clone(&self.table));
            let source = TaskSource::new(async move |partitions| load(&loading, partitions).await);
            let source = source.with_period(self.period).unwrap();
            let peers = join(self.registry.clone(), self.config.clone());
            self.workers.push((peers.handle(), source.reloader()));
            spawn_boxed(peers.run_tasks(source, async move |task| {
                running.lock().unwrap().started.push(*task.key());
                task.ended().await;
                Ok::<_, &str>(())
            }));
        }
        pass(20.0).await;
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap()
    }

    /// Lets each worker load all its partitions, and waits for the tests of the filter.
    async fn reload(&self) {
        for (_, reloader) in &self.workers {
            _ = reloader.reload().await;
        }
        pass(0.1).await;
    }

    /// Returns the count of each failure that a worker lists.
    fn failure_counts(&self) -> Vec<u32> {
        let failures = self.workers.iter().flat_map(|(handle, _)| handle.status().failing);
        failures.map(|failure| failure.count()).collect()
    }
}

async fn load(table: &Mutex<Table>, partitions: Vec<i32>) -> Result<Vec<(i32, ())>, &'static str> {
    let incident = {
        let mut table = table.lock().unwrap();
        table.calls.push(partitions.clone());
        table.incidents.pop_front_if(|_| partitions.len() == 1)
    };
    match incident {
        Some(Incident::Error) => return Err("no connection"),
        Some(Incident::Panic) => std::panic::resume_unwind(Box::new("a bug")),
        Some(Incident::Hang) => std::future::pending().await,
        Some(Incident::Delete(key)) => _ = table.lock().unwrap().keys.remove(&key),
        Some(Incident::Lack(_)) | None => {}
    }
    let table = table.lock().unwrap();
    let is_selected = |key: &i32| partitions.iter().any(|&asked| (table.filter)(*key, asked));
    if table.undecodable.as_ref().is_some_and(is_selected) {
        return Err("cannot be decoded");
    }
    let is_visible = |key: &i32| incident != Some(Incident::Lack(*key));
    let keys = table.keys.iter().copied().filter(is_selected).filter(is_visible);
    Ok(keys.map(|key| (key, ())).collect())
}

#[tokio::test(start_paused = true)]
async fn each_worker_warns_after_each_load_and_lists_a_failure_until_the_filter_is_corrected() {
    for (filter, workers) in
        [(OTHER_COLUMN, 1), (OTHER_COLUMN, 3), (OTHER_COUNT, 1), (OTHER_COUNT, 3)]
    {
        let mut group = Deployment::new(filter);
        group.add_workers(workers).await;
        let (warned, counts) = (group.log.count(WRONG), group.failure_counts());
        assert_eq!(counts.len(), workers);
        group.reload().await;
        group.reload().await;
        assert_eq!(group.log.count(WRONG), warned + 2 * workers);
        assert_eq!(group.failure_counts(), Vec::from_iter(counts.iter().map(|count| count + 2)));

        group.table().filter = EXACT;
        group.reload().await;
        assert_eq!(group.failure_counts(), [0; 0]);
        assert_eq!(warnings(&group.log), vec![WRONG; warned + 2 * workers]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_worker_tests_its_greatest_key_and_names_it() {
    let mut group = Deployment::new(OTHER_COUNT);
    group.add_workers(1).await;
    assert_eq!(logged(&group.log, WRONG, &["partition", "key"]), ["WARN 6 20"]);
    assert_eq!(
        group.workers[0].0.status().failing[0].to_string(),
        "partition 0, failure 1: the loader's filter is wrong: it omits task 20 from partition 6"
    );
}

#[tokio::test(start_paused = true)]
async fn a_filter_that_was_right_for_the_greatest_key_is_still_tested_with_a_foreign_key() {
    let mut group = Deployment::new(OTHER_COUNT);
    // Both partition counts put the key 56 into partition 0.
    group.table().keys.insert(56);
    group.add_workers(1).await;
    assert_eq!(group.failure_counts(), [0; 0]);
    group.add_workers(1).await;
    group.reload().await;
    assert_eq!(group.failure_counts().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_correct_loader_is_quiet_and_gets_at_most_two_more_calls() {
    for (filter, tests) in [(EXACT, 1), (COARSE, 2), (NO_FILTER, 2)] {
        let mut group = Deployment::new(filter);
        group.add_workers(1).await;
        for _ in 0..3 {
            group.workers[0].1.reload_key(&0).await.unwrap();
            group.reload().await;
        }
        assert_eq!(group.table().calls.len(), 7 + tests);
        group.add_workers(2).await;
        group.reload().await;
        assert_eq!((warnings(&group.log), group.failure_counts()), (vec![], vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_row_stops_only_the_partitions_that_a_coarse_filter_reads_it_for() {
    let mut group = Deployment::new(COARSE);
    group.period = Duration::from_secs(10);
    group.table().undecodable = Some(0);
    group.add_workers(3).await;
    group.table().keys.extend(21..28);
    pass(60.0).await;
    let started = BTreeSet::from_iter(group.table().started.clone());
    assert_eq!(started, (0..28).filter(|key| key % COUNT > 1).collect());
    assert_eq!(group.log.count(WRONG), 0);
}

#[tokio::test(start_paused = true)]
async fn a_correct_loader_that_misses_its_test_is_quiet_and_is_not_tested_again() {
    use Incident::{Delete, Error, Hang, Lack, Panic};
    for filter in [EXACT, COARSE, NO_FILTER] {
        for incident in [Error, Panic, Hang, Delete(19), Lack(19)] {
            let mut group = Deployment::new(filter);
            group.table().keys.remove(&20);
            group.table().incidents.push_back(incident);
            group.add_workers(1).await;
            pass(30.0).await;
            assert_eq!(group.table().calls[1], [19 % COUNT]);
            group.table().calls.clear();
            group.reload().await;
            assert_eq!(group.table().calls.len(), 1, "{incident:?}");
            assert_eq!(warnings(&group.log), [""; 0], "{incident:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_every_call_returns_does_not_hide_a_wrong_filter() {
    let mut group = Deployment::new(|key, partition| key == 0 || OTHER_COLUMN(key, partition));
    group.add_workers(1).await;
    assert_eq!(group.log.count(WRONG), 1);
}

#[tokio::test(start_paused = true)]
async fn a_row_that_a_call_repeats_for_each_partition_does_not_hide_a_wrong_filter() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let source = TaskSource::new(async |asked: Vec<i32>| {
        let query =
            |partition| (0..=20).filter(move |&key| key == 0 || OTHER_COLUMN(key, partition));
        Ok::<_, &str>(asked.into_iter().flat_map(query).map(|key| (key, ())))
    });
    let peers = join(Server::new().link(), partitions(COUNT));
    spawn_boxed(peers.run_tasks(source, async |task| {
        task.ended().await;
        Ok::<_, &str>(())
    }));
    pass(20.0).await;
    assert!(log.count(WRONG) > 0, "the worker must report the filter");
}

#[tokio::test(start_paused = true)]
async fn an_empty_table_proves_nothing_and_ends_a_listed_failure() {
    let mut group = Deployment::new(OTHER_COLUMN);
    group.table().keys.clear();
    group.add_workers(1).await;
    assert_eq!((group.log.count(WRONG), group.table().calls.len()), (0, 1));
    // The test of this key gets an empty list, which has no task in common with the other.
    group.table().keys.insert(5);
    group.reload().await;
    assert_eq!(group.failure_counts(), [1]);
    group.table().keys.clear();
    group.reload().await;
    assert_eq!(group.failure_counts(), [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_test_whose_call_fails_proves_nothing_and_ends_a_listed_failure() {
    for incident in [Incident::Error, Incident::Panic, Incident::Hang] {
        let mut group = Deployment::new(OTHER_COLUMN);
        group.add_workers(1).await;
        group.table().incidents.push_back(incident);
        group.reload().await;
        pass(30.0).await;
        assert_eq!(warnings(&group.log), [WRONG], "{incident:?}");
        assert_eq!(group.failure_counts(), [0; 0], "{incident:?}");
        group.reload().await;
        assert_eq!(group.failure_counts(), [1], "{incident:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_test_that_loses_its_row_does_not_clear_a_wrong_filter_for_good() {
    let mut group = Deployment::new(OTHER_COLUMN);
    group.add_workers(1).await;
    group.table().incidents.push_back(Incident::Delete(20));
    group.reload().await;
    assert_eq!(group.log.count(WRONG), 1);
    group.reload().await;
    assert_eq!((group.log.count(WRONG), group.failure_counts()), (2, vec![1]));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_filter_costs_two_calls_after_each_load_until_a_test_passes() {
    let mut group = Deployment::new(OTHER_COLUMN);
    group.add_workers(1).await;
    let all = Vec::from_iter(0..COUNT);
    assert_eq!(group.table().calls, [&all[..], &[6], &all[..6]]);
    group.table().filter = EXACT;
    for expected in [2, 1] {
        group.table().calls.clear();
        group.reload().await;
        assert_eq!(group.table().calls.len(), expected);
    }
}

/// The loader still returns foreign keys after the repair, so only a new test can clear it.
#[tokio::test(start_paused = true)]
async fn a_repaired_row_ends_the_failure_of_a_coarse_filter() {
    let mut group = Deployment::new(|key, partition| match key {
        0 => partition == 2,
        _ => COARSE(key, partition),
    });
    group.add_workers(1).await;
    let reloader = &group.workers[0].1;
    reloader.reload_key(&2).await.unwrap();
    pass(0.1).await;
    assert_eq!(group.failure_counts(), [1]);
    group.table().filter = COARSE;
    reloader.reload_key(&2).await.unwrap();
    pass(0.1).await;
    assert_eq!((group.log.count(WRONG), group.failure_counts()), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_passed_test_of_a_foreign_key_does_not_clear_the_verdict_on_the_greatest_key() {
    let mut group = Deployment::new(|key, partition| match key {
        20 => partition == 4,
        _ => COARSE(key, partition),
    });
    group.add_workers(1).await;
    group.workers[0].1.reload_key(&2).await.unwrap();
    group.reload().await;
    assert_eq!(group.table().calls[3..5], [[2], [3]]);
    assert_eq!(group.failure_counts(), [2]);
}

#[tokio::test(start_paused = true)]
async fn tasks_start_while_the_test_of_the_filter_hangs() {
    let mut group = Deployment::new(EXACT);
    group.table().incidents.push_back(Incident::Hang);
    group.add_workers(1).await;
    let table = group.table();
    assert_eq!((table.calls.len(), table.started.len()), (2, 21));
}

#[tokio::test(start_paused = true)]
async fn the_load_of_one_other_partition_neither_passes_the_test_nor_ends_the_failure() {
    let mut group = Deployment::new(OTHER_COUNT);
    group.table().keys = [1, 20].into();
    group.add_workers(1).await;
    for key in [1, 2] {
        group.workers[0].1.reload_key(&key).await.unwrap();
    }
    group.reload().await;
    assert_eq!(group.failure_counts(), [2]);
}

#[tokio::test(start_paused = true)]
async fn the_failure_ends_with_its_partition_and_is_then_listed_under_another() {
    let mut group = Deployment::new(OTHER_COLUMN);
    group.add_workers(1).await;
    group.registry.cut();
    pass(15.0).await;
    assert_eq!(group.failure_counts(), [0; 0]);
    group.registry.restore();
    for workers in 2..=4 {
        group.add_workers(1).await;
        pass(20.0).await;
        group.reload().await;
        assert_eq!(group.failure_counts().len(), workers);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_filter_moves_no_partition() {
    let mut group = Deployment::new(EXACT);
    group.config = partitions(COUNT).with_load_balancing();
    group.period = Duration::from_secs(10);
    group.add_workers(2).await;
    pass(120.0).await;
    let owned = || group.workers[0].0.status().partitions;
    let before = owned();
    // Only the first worker gets a row that its owner does not get.
    let stray = (0..COUNT).find(|partition| !before.contains(partition)).unwrap();
    let key = 1_000 * COUNT * before[0] + 1_000 * COUNT + stray;
    group.table().filter = |key, partition| match key / (1_000 * COUNT) {
        0 => EXACT(key, partition),
        thousands => thousands - 1 == partition,
    };
    group.table().keys.insert(key);
    let starts = group.table().started.len();
    pass(300.0).await;
    assert_eq!(group.failure_counts().len(), 1);
    assert_eq!((owned(), group.table().started.len()), (before, starts));
}

/// The tasks take different times to end, so a newcomer gains its partitions in several batches.
#[tokio::test(start_paused = true)]
async fn partitions_that_arrive_during_a_load_do_not_wait_for_the_test() {
    const LOAD_SECONDS: f64 = 3.0;
    let registry = Server::new().link();
    let ended_at = Arc::new(Mutex::new(BTreeMap::<i32, Instant>::new()));
    let gaps = Arc::new(Mutex::new(Vec::new()));
    for _ in 0..2 {
        let source = TaskSource::new(async |_| {
            pass(LOAD_SECONDS).await;
            Ok::<_, &str>((0..31).map(|key| (key, ())))
        });
        let (ended_at, gaps) = (Arc::clone(&ended_at), Arc::clone(&gaps));
        spawn_boxed(join(registry.clone(), partitions(31)).run_tasks(source, async move |task| {
            let key: i32 = *task.key();
            gaps.lock().unwrap().extend(ended_at.lock().unwrap().get(&key).map(Instant::elapsed));
            task.ended().await;
            pass(f64::from(key % 5) / 2.0).await;
            ended_at.lock().unwrap().insert(key, Instant::now());
            Ok::<_, &str>(())
        }));
        pass(60.0).await;
    }
    let gaps = gaps.lock().unwrap();
    assert_eq!(gaps.len(), 15);
    assert!(gaps.iter().all(|gap| gap.as_secs_f64() < 2.0 * LOAD_SECONDS), "{gaps:?}");
}
