//! What a group logs about load balancing, and the loads that it publishes.

use std::time::Duration;

use n_and_i::LeaseStore;
use n_and_i::partitions::{PartitionSet, Proposal, ViewRequest};
use n_and_i_core::partitions::placement::Summary;
use n_and_i_test_support::Log;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_tokio::routing::Owner;
use n_and_i_tokio::{Config, Handle, Partitions};
use tracing::subscriber::set_default;

use super::{balanced, registry};
use crate::fixtures::events::logged;
use crate::fixtures::fleet::read_view;
use crate::fixtures::spawn::read_changes;

fn named(name: &str) -> Config<Partitions> {
    balanced().with_worker_name(name).unwrap()
}

/// Returns the level and the reason of each event `shares by count`.
fn reasons_to_share_by_count(log: &Log) -> Vec<String> {
    let events = log.events().into_iter().filter(|event| event.message == "shares by count");
    events
        .inspect(|event| assert!(!event.fields["why"].is_empty()))
        .map(|event| format!("{} {}", event.level, event.fields["reason"]))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_group_with_too_many_partitions_warns_that_it_shares_by_count() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    read_changes(join(registry(), partitions(8_193).with_load_balancing()));
    pass(30.0).await;
    assert_eq!(reasons_to_share_by_count(&log), ["WARN too_large"]);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_to_load_balancing_logs_each_step_at_info() {
    let (registry, log) = (registry(), Log::default());
    let _logging = set_default(log.clone());
    let old = read_changes(join(registry.clone(), partitions(12)));
    pass(30.0).await;
    read_changes(join(registry.clone(), named("first")));
    pass(30.0).await;
    assert_eq!(reasons_to_share_by_count(&log), ["INFO mixed_group"]);
    assert_eq!(log.count("shares by load"), 0);

    old.stop();
    pass(120.0).await;
    assert_eq!(logged(&log, "shares by load"), ["INFO group=feeds"]);

    log.take_lines();
    let second = read_changes(join(registry, named("second")));
    pass(30.0).await;
    let owned = second.status().partitions.into_iter();
    let owned: PartitionSet = owned.map(|number| u16::try_from(number).unwrap()).collect();
    assert_eq!(logged(&log, "plan stored"), ["DEBUG group=feeds moves=6"]);
    let moved = format!("INFO group=feeds partitions={owned} reason=membership worker=second");
    assert_eq!(logged(&log, "partitions move here"), [moved]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_plan_is_replaced_with_a_warning() {
    let (registry, log) = (registry(), Log::default());
    let _logging = set_default(log.clone());
    read_changes(join(registry.clone(), balanced()));
    pass(30.0).await;
    let plan = read_view(&registry).await.plan;
    let damage = Proposal::new(plan.stamp, plan.text, Some("sum=0".to_owned()), Vec::new());
    registry.execute_view(balanced().group(), ViewRequest::Propose(damage.unwrap())).await.unwrap();
    pass(120.0).await;
    assert_eq!(logged(&log, "damaged plan replaced"), ["WARN group=feeds"]);
}

#[tokio::test(start_paused = true)]
async fn a_permit_adds_load_to_its_partition_and_a_duration_counts_in_seconds() {
    let registry = registry();
    let worker = read_changes(join(registry.clone(), balanced()));
    pass(15.0).await;
    for _ in 0..240 {
        let Ok(Owner::Local(permit)) = worker.owner_of(&19).await else { panic!("it must own 19") };
        permit.record_load(Duration::from_millis(250));
        permit.record_load(Duration::from_millis(2_750));
        pass(1.0).await;
    }
    let hottest = &Summary::of(&read_view(&registry).await).hottest[0];
    assert_eq!(hottest.partition, 7);
    assert!((2.7..3.3).contains(&hottest.load), "{} per second", hottest.load);
}

/// Less time spent can also mean that the worker has become faster.
#[tokio::test(start_paused = true)]
async fn falling_loads_are_logged_as_a_slowdown_unless_they_measure_time() {
    let as_count: fn(&Handle, i32, u32) = Handle::record_load;
    let as_time = |worker: &Handle, partition, load: u32| {
        worker.record_load(partition, Duration::from_millis(load.into()));
    };
    for (record, events) in [(as_count, 1), (as_time, 0)] {
        let (registry, log) = (registry(), Log::default());
        let _logging = set_default(log.clone());
        let workers = ["a", "b"].map(|name| read_changes(join(registry.clone(), named(name))));
        let run_for_minutes = async |minutes, loads: [u32; 2]| {
            for _ in 0..12 * minutes {
                for (worker, load) in workers.iter().zip(loads) {
                    for partition in worker.status().partitions {
                        record(worker, partition, load);
                    }
                }
                pass(5.0).await;
            }
        };
        run_for_minutes(10, [100, 100]).await;
        run_for_minutes(8, [20, 100]).await;
        let slowdowns = vec!["WARN group=feeds worker=a"; events];
        assert_eq!(logged(&log, "worker has slowed down"), slowdowns);
        assert_eq!(log.count("worker is no longer slow"), 0);

        run_for_minutes(10, [100, 100]).await;
        let recoveries = vec!["INFO group=feeds worker=a"; events];
        assert_eq!(logged(&log, "worker is no longer slow"), recoveries);
        workers.iter().for_each(Handle::stop);
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_invalid_load_is_logged_but_only_with_load_balancing() {
    for (config, partition, load, is_logged) in [
        (balanced(), 11, 0.0, false),
        (balanced(), 0, -0.5, true),
        (balanced(), 0, f64::NAN, true),
        (balanced(), 0, f64::INFINITY, true),
        (balanced(), -1, 1.0, true),
        (balanced(), 12, 1.0, true),
        (partitions(12), 0, -0.5, false),
    ] {
        let log = Log::default();
        let _logging = set_default(log.clone());
        join(registry(), config).handle().record_load(partition, load);
        let warning = format!("WARN group=feeds load={load:?} partition={partition}");
        assert_eq!(logged(&log, "load ignored"), vec![warning; usize::from(is_logged)]);
    }
}
