//! No style of deployment in the manual has a finding, from the start of a group to its stop.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_test_support::Sharing;
use n_and_i_test_support::paused::{pairs, partitions, pass};

use super::observer::Observer;
use super::store::{Store, Worker};
use crate::inspect::group::State;
use Step::{Start, Stop, Wait};

const REPLICAS: usize = 3;
const SHORT_JOB: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Step {
    Start(usize),
    /// Stops this many of the oldest workers.
    Stop(usize),
    /// Lets this many seconds pass.
    Wait(f64),
}

fn styles() -> [Vec<Step>; 7] {
    [
        // A Deployment with a short `minReadySeconds`, or systemd's new instance before the old
        // one.
        [Start(1), Wait(2.5), Stop(1)].repeat(REPLICAS),
        // A Deployment whose new pod becomes an additional member before the old one stops.
        [Start(1), Wait(11.0), Stop(1)].repeat(REPLICAS),
        // A StatefulSet, a node drain, or `systemctl restart`. The pods take ever longer to return.
        [0.0, 5.0, 10.0].map(|absence| [Stop(1), Wait(absence), Start(1), Wait(5.0)]).concat(),
        // `maxSurge: 100%`.
        vec![Start(REPLICAS), Wait(2.5), Stop(REPLICAS)],
        // The strategy `Recreate`.
        vec![Stop(REPLICAS), Start(REPLICAS)],
        // An autoscaler.
        vec![Start(2), Wait(30.0), Stop(2)],
        // A rollout that pauses after its first pod.
        vec![Start(1), Wait(2.5), Stop(1)],
    ]
}

struct Deployment<S> {
    store: Store,
    /// Returns the configuration of the worker with this name.
    config: fn(&str) -> Config<S>,
    job: Duration,
    /// Oldest first.
    workers: Vec<Worker>,
    started: usize,
}

impl<S: Sharing> Deployment<S> {
    async fn run(&mut self, pause_seconds: f64) {
        for steps in [vec![Start(REPLICAS)]].into_iter().chain(styles()) {
            println!("{steps:?}");
            for step in steps {
                self.take(step).await;
            }
            pass(pause_seconds).await;
            assert_eq!(self.store.report().await.describe(), "settled: 3 workers");
        }
        self.take(Stop(REPLICAS)).await;
        pass(1.0).await;
    }

    async fn take(&mut self, step: Step) {
        match step {
            Start(count) => {
                for _ in 0..count {
                    self.started += 1;
                    let name = format!("pod-{}", self.started);
                    let config = (self.config)(&name);
                    self.workers.push(self.store.start_jobs(&name, config, self.job, |_| 100.0));
                }
            }
            Stop(count) => {
                let shutdowns: Vec<_> = self.workers.drain(..count).map(Worker::stop).collect();
                for shutdown in shutdowns {
                    shutdown.await.unwrap();
                }
            }
            Wait(seconds) => pass(seconds).await,
        }
    }
}

/// Asserts for ever that `inspect --watch` has no finding.
async fn watch(mut observer: Observer) {
    loop {
        let report = observer.snapshot().await;
        report.assert_problems(&[]);
        tokio::time::sleep(crate::inspect::pause(&report)).await;
    }
}

/// Asserts for ever that single runs of `inspect` have no finding.
async fn inspect_repeatedly(store: &Store) {
    loop {
        for report in store.reports().await {
            report.assert_problems(&[]);
        }
        pass(1.1).await;
    }
}

/// Deploys in one style after the other, with a pause after each. Returns the deserted store.
async fn deploy<S: Sharing>(
    config: fn(&str) -> Config<S>,
    job: Duration,
    pause_seconds: f64,
) -> Store {
    let store = Store::new();
    let mut deployment =
        Deployment { store: store.clone(), config, job, workers: Vec::new(), started: 0 };
    tokio::select! {
        biased;
        () = deployment.run(pause_seconds) => {}
        () = watch(Observer::as_on_redis(&store)) => {}
        () = watch(Observer::as_on_postgres(&store)) => {}
        () = inspect_repeatedly(&store) => {}
    }
    store
}

#[tokio::test(start_paused = true)]
async fn deployments_with_pairs_cause_no_finding() {
    deploy(|_| pairs("feeds"), SHORT_JOB, 40.0).await;
}

#[tokio::test(start_paused = true)]
async fn deployments_with_partitions_cause_no_finding() {
    let report = deploy(|_| partitions(12), SHORT_JOB, 30.0).await.report().await;
    assert_eq!(report.state, Some(State::Absent));
    report.assert_shows("NOT WORKING: ");
    assert!(!report.text().contains("findings"), "{}", report.text());
}

/// With addresses, workers poll eagerly during a change, which misleads the estimate of silence.
#[tokio::test(start_paused = true)]
#[ignore = "long run in virtual time"]
async fn deployments_with_addresses_cause_no_finding() {
    deploy(|name| partitions(24).with_address(format!("{name}:80")).unwrap(), SHORT_JOB, 30.0)
        .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long run in virtual time"]
async fn deployments_with_load_balancing_and_announced_stops_cause_no_finding() {
    deploy(|_| partitions(12).with_load_balancing().with_announced_stop(true), SHORT_JOB, 40.0)
        .await;
}

/// Each pause lasts until a whole job has run and its load has been reported.
#[tokio::test(start_paused = true)]
#[ignore = "long search"]
async fn deployments_with_long_jobs_cause_no_finding() {
    deploy(|_| partitions(12).with_load_balancing(), Duration::from_mins(3), 300.0).await;
}
