//! Each counter that has an event agrees with the log.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use n_and_i::partitions::PartitionSet;
use n_and_i::{Config, JobOptions, Lease, Partitions, Peers, TaskSource, discover};
use n_and_i_test_support::manual::{Driver, INTERVAL, Outcome, Workers, config, partitioned};
use n_and_i_test_support::{Event, Log, Sharing};

use crate::numbers::Numbers;
use crate::{CHANGES, DROPPED, FAILED, LEASED, REGISTRATIONS, STOPS, assert_gone};

const HAND_OFFS: &str = "n_and_i_hand_offs_total";
const REFUSED: &str = "n_and_i_refused_total";
const MOVES: &str = "n_and_i_moves_total";
const SECOND: Duration = Duration::from_secs(1);

/// Returns the counter that the manual ties to an event, the value of its label, and by how much
/// the event increases it.
fn increase(event: &Event) -> Option<(&'static str, &str, u64)> {
    let field = |name| event.fields[name].as_str();
    Some(match event.message.as_str() {
        "registration completed" => (REGISTRATIONS, "counted", 1),
        "discover started" => (CHANGES, "starting", 1),
        "tasks changed" => (CHANGES, field("reason"), 1),
        "discover stopped" => (STOPS, field("reason"), 1),
        "hand-off" => (HAND_OFFS, field("part"), 1),
        "workers refused" => (REFUSED, "", field("workers").parse().unwrap()),
        "work failed" | "task failed" | "loading tasks failed" => (FAILED, "", 1),
        "work dropped" => (DROPPED, "", 1),
        "partitions move here" => {
            let partitions: PartitionSet = field("partitions").parse().unwrap();
            (MOVES, field("reason"), partitions.len().into())
        }
        _ => return None,
    })
}

/// Runs a scenario, and asserts that the counters agree with its events.
fn observe(scenario: impl FnOnce(&Numbers)) -> Numbers {
    let (numbers, log) = (Numbers::new(), Log::default());
    tracing::subscriber::with_default(log.clone(), || numbers.during(|| scenario(&numbers)));

    let mut logged = BTreeMap::new();
    for event in log.events() {
        if let Some((name, label, amount)) = increase(&event) {
            *logged.entry((name, label.to_owned())).or_default() += amount;
        }
    }
    let mut counted = BTreeMap::new();
    let names = [REGISTRATIONS, CHANGES, STOPS, HAND_OFFS, REFUSED, FAILED, DROPPED, MOVES];
    for name in names.into_iter().filter(|name| numbers.names().contains(*name)) {
        for (label, count) in numbers.all_counts(name) {
            // Not every failed registration is logged.
            if count > 0 && (name != REGISTRATIONS || label == "counted") {
                counted.insert((name, label), count);
            }
        }
    }
    assert_eq!(counted, logged);
    assert_gone(&numbers);
    numbers
}

#[test]
fn a_rolling_update_an_outage_and_refused_workers_are_counted_as_they_are_logged() {
    fn check<S: Sharing>(mut group: Workers<S>, refused: &Config<S>) {
        let numbers = observe(move |numbers| {
            group.join_without_jobs();
            group.pass(6 * INTERVAL);
            group.join_without_jobs();
            group.pass(INTERVAL / 4);
            assert_eq!(numbers.counts(HAND_OFFS), "standing-by=1");
            group.loops[0].handle.stop();
            group.pass(2 * INTERVAL);
            assert_eq!(numbers.counts(HAND_OFFS), "handed-over=1 standing-by=1 took-over=1");

            group.registry.cut();
            group.pass(3 * INTERVAL);
            group.registry.restore();
            group.pass(6 * INTERVAL);

            for _ in 0..2 {
                let (peers, driver) = discover(
                    S::registry(group.registry.clone()),
                    group.time.clone(),
                    refused.clone(),
                );
                group.peers.push(peers);
                group.drivers.push(Driver::of(&group.time, driver));
            }
            group.pass(6 * INTERVAL);
        });
        assert_eq!(numbers.counts(REFUSED), "=2", "repeated reports must count once");
        assert_eq!(numbers.all_counts(CHANGES)["expired"], 1);
        assert!(numbers.all_counts(REGISTRATIONS)["mismatch"] >= 2);
    }
    let slower = Config::new("virtual", 2 * INTERVAL).unwrap().with_prefix("p:").unwrap();
    check(Workers::new(config()), &slower);
    let finer = config().with_partitions(5).unwrap();
    check(Workers::new(partitioned()), &finer);
}

/// Runs a lone worker whose work fails, and then hangs until a shutdown drops it. Returns how many
/// failures and how much dropped work were counted.
fn failed_and_dropped<S: Sharing, F>(config: Config<S>, run: impl FnOnce(Peers<S>) -> F) -> [u64; 2]
where
    F: Future<Output = Outcome> + 'static,
{
    let numbers = observe(|_| {
        let mut group = Workers::new(config);
        group.join_loop(run);
        group.pass(LEASED + INTERVAL);
        group.loops[0].handle.stop();
        group.pass(6 * INTERVAL);
        assert!(group.loops[0].run.outcome().is_some(), "the loop must have ended");
    });
    [FAILED, DROPPED].map(|name| numbers.all_counts(name)[""])
}

/// Returns a function that fails in its first calls, and then succeeds.
fn failing(times: u32) -> impl Fn() -> Outcome + Clone {
    let calls = Arc::new(AtomicU32::new(0));
    move || if calls.fetch_add(1, Ordering::Relaxed) < times { Err("down") } else { Ok(()) }
}

#[test]
fn run_each_counts_each_failed_and_each_dropped_partition_task() {
    let connect = failing(3);
    let work = async move |_| {
        connect()?;
        pending().await
    };
    assert_eq!(failed_and_dropped(partitioned(), |peers| peers.run_each(work)), [3, 4]);
}

#[test]
fn run_tasks_counts_failed_loads_and_tasks_and_the_dropped_work_of_each_partition() {
    let (query, connect) = (failing(1), failing(2));
    let load = move |_| std::future::ready(query().map(|()| (0..6).map(|key| (key, ()))));
    let work = async move |_| {
        connect()?;
        pending().await
    };
    let run = |peers: Peers<Partitions>| peers.run_tasks(TaskSource::new(load), work);
    assert_eq!(failed_and_dropped(partitioned(), run), [3, 4]);
}

#[test]
fn run_jobs_counts_failed_loads_and_jobs_and_the_dropped_work_of_a_lease_once() {
    let work = async |lease: Lease| {
        let (query, connect) = (failing(1), failing(2));
        let options = JobOptions::new(10, Duration::MAX).unwrap();
        let load = async |_| query().map(|()| (0..5).map(|key| (key, ())).collect());
        let job = async |_, ()| {
            connect()?;
            pending::<Outcome>().await
        };
        lease.run_jobs(&options, load, job).await;
        Ok(())
    };
    assert_eq!(failed_and_dropped(config(), |peers| peers.run(work)), [3, 1]);
}

#[test]
fn moved_partitions_are_counted_by_the_reason_of_their_plan() {
    observe(|numbers| {
        let config = config().with_partitions(12).unwrap().with_load_balancing();
        let mut group = Workers::new(config);
        group.registry = group.registry.clone().with_views();
        let pass = |group: &mut Workers<_>, seconds, hot: &[i32]| {
            for _ in 0..seconds {
                for worker in &group.loops {
                    for partition in worker.handle.status().partitions {
                        let load = if hot.contains(&partition) { 10 } else { 1 };
                        worker.handle.record_load(partition, load);
                    }
                }
                group.pass(SECOND);
            }
        };
        let moves = |reason| numbers.all_counts(MOVES)[reason];

        group.join_without_jobs();
        pass(&mut group, 60, &[]);
        let before = moves("membership");
        group.join_without_jobs();
        pass(&mut group, 60, &[]);
        assert_eq!(numbers.counts(MOVES), format!("membership={}", before + 6));

        let hot = group.loops[0].handle.status().partitions;
        pass(&mut group, 600, &hot);
        assert!(moves("load") >= 2 && moves("failure") == 0, "{}", numbers.counts(MOVES));

        let worker = group.loops[0].handle.clone();
        let failing = worker.status().partitions;
        let reports: Vec<_> =
            failing.iter().map(|&partition| worker.record_failure(partition, "down")).collect();
        for _ in 0..120 {
            for report in &reports {
                report.failed_again("down");
            }
            pass(&mut group, 1, &hot);
        }
        assert_eq!(moves("failure"), u64::try_from(failing.len()).unwrap());
    });
}
