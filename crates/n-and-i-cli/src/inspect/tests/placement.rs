//! Reports on weights, loads and limits.

use std::time::Duration;

use n_and_i_test_support::paused::{partitions, pass};
use tokio::time::Instant;

use super::store::{Store, Worker};
use crate::inspect::report::OwnerlessReason;

const JOB: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn inspect_shows_shares_by_weight_until_a_worker_without_load_balancing_joins() {
    let store = Store::new();
    let _workers = [("a", 2), ("b", 1), ("c", 1)]
        .map(|(name, weight)| store.start(name, partitions(12).with_weight(weight).unwrap()));
    pass(120.0).await;
    store.report().await.assert_healthy(&[6, 3, 3]);

    let _by_count = store.start("d", partitions(12));
    pass(120.0).await;
    let report = store.report().await;
    report.assert_healthy(&[3; 4]);
    report.assert_shows("placement  by count: ");
    report.assert_shows("weight 2");
}

#[tokio::test(start_paused = true)]
async fn a_hot_partition_and_its_move_are_shown() {
    let store = Store::new();
    let load = |partition| if partition == 0 { 1_000.0 } else { 100.0 };
    let _workers = ["a", "b"]
        .map(|name| store.start_jobs(name, partitions(4).with_load_balancing(), JOB, load));
    pass(400.0).await;
    let report = store.report().await;
    report.assert_problems(&[]);
    for words in ["hottest    partition 0: load ", "TOO HOT", "moved      partition "] {
        report.assert_shows(words);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_slowed_down_is_a_finding_and_gets_no_more_work() {
    let store = Store::new();
    let config = partitions(16).with_load_balancing();
    let onset = Instant::now() + Duration::from_mins(5);
    let falling = move |_| if Instant::now() < onset { 100.0 } else { 1.0 };
    let _slow = store.start_jobs("a", config.clone(), JOB, falling);
    let _healthy = store.start_jobs("b", config, JOB, |_| 100.0);
    pass(300.0).await;
    store.report().await.assert_healthy(&[8, 8]);
    // The reported load, which is smoothed, must stay down for three minutes.
    pass(360.0).await;
    let report = store.report().await;
    report.assert_problems(&["a has slowed down: "]);
    report.assert_shows("\nSLOW ");
    assert!(report.counts()[0] <= 8, "{}", report.text());
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_never_recorded_load_gets_a_note() {
    let store = Store::new();
    let config = partitions(8).with_load_balancing();
    let _hung = store.start("hung", config.clone());
    let _healthy = store.start_jobs("healthy", config.clone(), JOB, |_| 100.0);
    pass(120.0).await;

    // The note outlasts a grant, and two report periods without one.
    let third = store.start("third", config);
    pass(30.0).await;
    third.stop().await.unwrap();
    for seconds in [30.0, 130.0] {
        pass(seconds).await;
        let report = store.report().await;
        report.assert_problems(&[]);
        report.assert_shows("\nnote       a worker with LOAD none");
        report.assert_shows(" none  hung\n");
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_that_the_survivors_have_no_room_for_are_a_finding() {
    for config in [partitions(24), partitions(24).with_load_balancing()] {
        let store = Store::new();
        let start = |name| store.start(name, config.clone().with_max_partitions(9).unwrap());
        let workers = ["a", "b", "c", "d"].map(start);
        pass(60.0).await;
        workers[2..].iter().for_each(Worker::crash);
        pass(60.0).await;
        let report = store.report().await;
        let problem = "6 partitions have no owner: the workers' limits leave room for 18 of 24";
        report.assert_problems(&[problem]);
        assert_eq!(report.counts(), [9, 9]);
        assert_eq!(report.ownerless[0].reason, OwnerlessReason::NoRoom);

        let _replacements = ["e", "f"].map(start);
        pass(120.0).await;
        store.report().await.assert_healthy(&[6; 4]);
    }
}

#[tokio::test(start_paused = true)]
async fn unequal_max_partitions_are_a_finding_only_without_load_balancing() {
    let mut reports = Vec::new();
    for config in [partitions(8), partitions(8).with_load_balancing()] {
        let store = Store::new();
        let _small = store.start("a", config.clone().with_max_partitions(2).unwrap());
        let _large = store.start("b", config);
        pass(60.0).await;
        reports.push(store.report().await);
    }
    reports[0].assert_problems(&["2 partitions have no owner: a worker's limit is below its"]);
    reports[0].assert_shows("turn on load balancing");
    reports[1].assert_healthy(&[2, 6]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_partition_is_shown_as_reserve() {
    let store = Store::new();
    let _owner = store.start("a", partitions(1));
    pass(30.0).await;
    let _spare = store.start("b", partitions(1));
    pass(30.0).await;
    let report = store.report().await;
    report.assert_healthy(&[1, 0]);
    report.assert_shows("\nreserve ");
}
