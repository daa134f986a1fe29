//! Each state in which work is not being done shows in the first line, and is a finding.

use n_and_i::partitions::{Phase, Request, Says, View, ViewReply};
use n_and_i::wire::Recheck;
use n_and_i::{Config, LeaseStore as _, Partitions, ServerTime};
use n_and_i_test_support::paused::{partitions, pass};

use super::observer::Observer;
use super::store::{Store, Worker};
use crate::inspect::group::State;
use crate::inspect::partitions::Leases;
use crate::inspect::report::Report;

/// Starts the workers a, b and so on, and lets them settle.
async fn settled(configs: Vec<Config<Partitions>>) -> (Store, Vec<Worker>) {
    let store = Store::new();
    let named = ('a'..).zip(configs);
    let workers = named.map(|(name, config)| store.start(&name.to_string(), config)).collect();
    pass(90.0).await;
    (store, workers)
}

/// Analyzes a table that has stayed as in `view` for this long, although requests keep arriving.
fn after_millis(millis: u64, view: &View, observer: &mut Observer) -> Report {
    let mut view = view.clone();
    view.at = ServerTime::from_micros(view.at.as_micros() + 1_000 * millis);
    view.last_request = view.at;
    observer.analyze(&Leases::new(view))
}

#[tokio::test(start_paused = true)]
async fn a_crashed_worker_is_a_finding_until_others_have_its_partitions() {
    let (store, workers) = settled(vec![partitions(12); 3]).await;
    assert!(store.report().await.text().starts_with("WORKING: 12 of 12 partitions served\n"));
    workers[2].crash();
    pass(7.0).await;
    for (report, seconds) in store.reports().await.iter().zip([12, 8]) {
        let problem = format!("c is silent: 4 partitions will be free within {seconds} s");
        report.assert_problems(&[&problem]);
        report.assert_shows("PARTLY WORKING: 8 of 12 partitions served; 1 finding\n");
        report.assert_shows("WORKER\nSILENT        4 ");
    }
    pass(10.0).await;
    for report in store.reports().await {
        report.assert_healthy(&[6, 6]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_of_most_workers_is_a_finding() {
    let (store, workers) = settled(vec![partitions(6); 3]).await;
    workers[..2].iter().for_each(Worker::crash);
    pass(7.5).await;
    for report in store.reports().await {
        report.assert_problems(&["a, b are silent: 4 partitions will be free"]);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_renew_no_lease_do_not_make_crashed_workers_look_alive() {
    let config = partitions(4);
    let (store, workers) = settled(vec![config.clone(); 2]).await;
    let probe = Request::new(store.view().await.unwrap().workers[0].id, Says::Stays);
    workers.iter().for_each(Worker::crash);
    for _ in 0..15 {
        pass(3.0).await;
        store.server.registry().execute(config.group(), probe.clone()).await.unwrap();
    }
    assert!(Recheck::is_silent(&ViewReply::View(store.view().await.unwrap().into())));
    for report in store.reports().await {
        report.assert_problems(&["a, b are silent"]);
        report.assert_shows("NOT WORKING: 0 of 4 partitions served");
    }
}

#[tokio::test(start_paused = true)]
async fn inspect_reports_a_crash_of_all_workers() {
    let (store, workers) = settled(vec![partitions(4); 2]).await;
    workers.iter().for_each(Worker::crash);
    pass(5.1).await;
    for report in store.reports().await {
        report.assert_problems(&["a, b are silent. The partitions will be free within 13 s of"]);
        report.assert_shows("NOT WORKING: 0 of 4 partitions served; 1 finding\n");
        assert_eq!(report.state, Some(State::Changing));
    }
}

#[tokio::test(start_paused = true)]
async fn a_drained_worker_is_no_finding_but_crashes_of_the_other_workers_are() {
    for config in [partitions(4), partitions(4).with_load_balancing()] {
        let (store, workers) = settled(vec![config; 3]).await;
        workers[0].handle.drain().unwrap();
        pass(30.0).await;
        for report in store.reports().await {
            report.assert_healthy(&[0, 2, 2]);
            report.assert_shows("\ndrained       0 ");
        }

        workers[1].crash();
        pass(7.0).await;
        for report in store.reports().await {
            report.assert_problems(&["b is silent: 2 partitions will be free"]);
        }

        workers[2].crash();
        pass(30.0).await;
        for report in store.reports().await {
            report.assert_problems(&["no worker is left to do the work: a is drained"]);
            report.assert_shows("NOT WORKING: 0 of 4 ");
        }

        workers[0].handle.resume();
        pass(30.0).await;
        store.report().await.assert_healthy(&[4]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_whose_only_live_worker_is_a_standby_is_reported_as_not_working() {
    let (store, _workers) = settled(vec![partitions(1); 2]).await;
    let mut view = store.view().await.unwrap();
    view.workers.sort_by_key(|worker| worker.partitions.len());
    view.workers[0].phase = Phase::Standby;
    view.workers[1].is_silent = true;
    let report = after_millis(0, &view, &mut Observer::as_on_postgres(&store));
    report.assert_problems(&["is silent: 1 partition will be free"]);
    report.assert_shows("NOT WORKING: 0 of 1 ");
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_reported_as_silent_only_after_time_for_another_lease_renewal() {
    let (store, _workers) = settled(vec![partitions(4); 2]).await;
    let healthy = store.view().await.unwrap();
    let mut suspect = healthy.clone();
    suspect.workers[0].is_silent = true;
    let observer = &mut Observer::as_on_redis(&store);
    assert!(after_millis(0, &suspect, observer).needs_another_look);
    after_millis(1_000, &healthy, observer).assert_problems(&[]);
    after_millis(2_000, &suspect, observer).assert_problems(&[]);
    after_millis(3_600, &suspect, observer).assert_problems(&[]);
    after_millis(3_700, &suspect, observer).assert_problems(&["is silent"]);
}

#[tokio::test(start_paused = true)]
async fn partitions_that_stay_without_an_owner_are_a_finding() {
    let (store, _workers) = settled(vec![partitions(4)]).await;
    let mut view = store.view().await.unwrap();
    view.workers[0].partitions = "0".parse().unwrap();
    view.free = "1-3".parse().unwrap();
    let observer = &mut Observer::as_on_postgres(&store);
    after_millis(0, &view, observer).assert_problems(&[]);
    after_millis(24_999, &view, observer).assert_problems(&[]);
    let report = after_millis(25_000, &view, observer);
    report.assert_problems(&["no worker has taken 3 partitions for over 25 s"]);
    report.assert_shows("PARTLY WORKING: 1 of 4 ");
}

#[tokio::test(start_paused = true)]
async fn partitions_that_no_worker_reclaims_after_data_loss_are_a_finding() {
    let (store, workers) = settled(vec![partitions(4); 2]).await;
    workers[0].crash();
    store.server.restart();
    pass(1.5).await;
    for report in store.reports().await {
        report.assert_problems(&["lost the group's data: 2 partitions that no worker"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_longer_history_distinguishes_settled_pairs_from_flapping_pairs() {
    for (counts, state, problems) in
        [([2, 2], State::Settled, &[][..]), ([2, 3], State::Flapping, &["keeps going up and down"])]
    {
        let store = Store::new();
        let mut observer = Observer::as_on_redis(&store);
        let counts = counts.repeat(4);
        for &count in &counts {
            let open = store.server.time().as_micros() / 5_000_000;
            store.records().counters.insert(open, count);
            observer.snapshot().await;
            pass(5.0).await;
        }
        let report = observer.snapshot().await;
        assert_eq!(report.state, Some(state));
        report.assert_problems(problems);
        assert!(report.closed.iter().map(|closed| closed.count).eq(counts));
    }
}

#[tokio::test(start_paused = true)]
async fn partitions_are_missing_only_if_two_snapshots_lack_them() {
    let (store, _workers) = settled(vec![partitions(12); 3]).await;
    let whole = store.view().await.unwrap();
    let mut partial = whole.clone();
    partial.workers.pop();
    let mut observer = Observer::as_on_redis(&store);

    // A read in pages can miss partitions that move meanwhile.
    let first = after_millis(0, &partial, &mut observer);
    assert!(first.needs_another_look && first.missing_partitions == 0);
    after_millis(100, &whole, &mut observer).assert_healthy(&[4, 4, 4]);

    assert_eq!(after_millis(200, &partial, &mut observer).missing_partitions, 0);
    let confirmed = after_millis(300, &partial, &mut observer);
    assert!(!confirmed.needs_another_look && confirmed.missing_partitions == 4);
    confirmed.assert_shows("PARTLY WORKING: 8 of 12 partitions served");
}
