//! A worker whose program disconnects, in virtual time. The interval is five seconds.

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use tracing::Level;

use super::*;
use crate::exec::health::SharedHealth;

const DRAINS: &str = "worker drains until its program has connected again";
const NO_WORK: &str = "no work is done, the last worker's program has not connected again";

struct Worker {
    server: Server,
    shared: Shared,
    handle: Handle,
    log: Log,
    metrics: PrometheusHandle,
}

impl Worker {
    /// Runs `scenario` once a worker with a connected program owns all four partitions.
    async fn run(scenario: impl AsyncFnOnce(&Self)) {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let recorder = PrometheusBuilder::new().build_recorder();
        let _recording = ::metrics::set_default_local_recorder(&recorder);
        let config = partitions(4);
        let group = config.group().clone();
        let server = Server::new();
        let peers = join(server.link(), config);
        let shared = Shared::new(&group);
        let worker =
            Self { server, shared, handle: peers.handle(), log, metrics: recorder.handle() };
        worker.shared.set_connected(true);
        worker.shared.join(&group, &worker.handle, SharedHealth::new(false));
        let scenario = async {
            pass(30.0).await;
            assert_eq!(worker.shared.partitions(), [0, 1, 2, 3]);
            scenario(&worker).await;
        };
        tokio::select! {
            biased;
            _ = peers.run_each(|partition| worker.shared.hold(partition)) => unreachable!(),
            never = drain_while_away(&worker.shared, &worker.handle, &group) => match never {},
            () = scenario => {}
        }
    }

    /// Starts another worker of the group, which has nothing to finish when it loses a partition.
    fn start_peer(&self) {
        let mut peers = join(self.server.link(), partitions(4));
        tokio::spawn(async move { while peers.next().await.is_some() {} });
    }

    fn is_drained(&self) -> bool {
        matches!(self.handle.status().state, WorkerState::Draining | WorkerState::Drained)
    }

    fn warnings(&self) -> Vec<String> {
        let events = self.log.events().into_iter();
        events.filter(|event| event.level == Level::WARN).map(|event| event.message).collect()
    }

    /// Returns the failing partitions, each with its number of failures.
    fn failing(&self) -> Vec<(i32, u32)> {
        let failing = self.handle.status().failing;
        failing.iter().map(|failure| (failure.partition(), failure.count())).collect()
    }

    fn failures_counted(&self) -> u32 {
        let series = r#"n_and_i_work_failed_total{group="feeds"} "#;
        let text = self.metrics.render();
        text.lines().find_map(|line| line.strip_prefix(series)?.parse().ok()).unwrap_or(0)
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_drains_after_an_interval_without_its_program_and_resumes_when_it_connects() {
    Worker::run(async |worker| {
        worker.start_peer();
        pass(30.0).await;
        worker.shared.set_connected(false);
        pass(4.9).await;
        assert!(!worker.is_drained());
        pass(0.2).await;
        assert!(worker.is_drained());

        pass(100.0).await;
        assert_eq!(worker.shared.partitions(), [0; 0]);
        assert_eq!(worker.warnings(), [DRAINS]);
        assert_eq!(worker.failures_counted(), 0);

        worker.shared.set_connected(true);
        pass(0.1).await;
        assert!(!worker.is_drained());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_last_worker_warns_after_a_minute_and_counts_a_failure_in_each_interval() {
    Worker::run(async |worker| {
        worker.shared.set_connected(false);
        pass(59.9).await;
        assert_eq!(worker.warnings(), [""; 0]);
        assert_eq!((worker.failures_counted(), worker.failing()), (0, vec![]));
        pass(0.2).await;
        for count in 1..=3 {
            assert_eq!(worker.failures_counted(), count);
            assert_eq!(worker.failing(), [(0, 3), (1, 3), (2, 3), (3, 3)]);
            assert_eq!(worker.warnings(), [NO_WORK]);
            pass(5.0).await;
        }

        worker.shared.set_connected(true);
        pass(30.0).await;
        assert_eq!((worker.failures_counted(), worker.failing()), (4, vec![]));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_last_worker_drains_and_stops_failing_once_another_worker_has_joined() {
    Worker::run(async |worker| {
        // After two crashes, only the first attempt to drain waits for 90 seconds.
        worker.shared.record_end(true);
        worker.shared.record_end(true);
        worker.shared.set_connected(false);
        pass(89.9).await;
        assert_eq!(worker.failing(), []);
        pass(0.2).await;
        assert_eq!(worker.failing().len(), 4);

        worker.start_peer();
        for _ in 0..4 {
            pass(5.0).await;
            assert_eq!(worker.failing().is_empty(), worker.is_drained());
        }
        assert_eq!(worker.warnings(), [NO_WORK, DRAINS]);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_operators_drain_ends_the_failures_and_outlasts_the_programs_absence() {
    Worker::run(async |worker| {
        worker.shared.set_connected(false);
        pass(61.0).await;
        assert_eq!(worker.failing().len(), 4);
        worker.handle.force_drain().unwrap();
        pass(5.0).await;
        assert_eq!((worker.failures_counted(), worker.failing()), (1, vec![]));

        worker.shared.set_connected(true);
        pass(30.0).await;
        assert!(worker.is_drained());
    })
    .await;
}
