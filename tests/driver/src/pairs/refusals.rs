//! How often a member warns of workers that its group refuses.

use std::time::Duration;

use n_and_i::{
    Config, Handle, PairStore, Partitions, Registered, RegistrationError, Registry, Request,
    WorkerState,
};
use n_and_i_test_support::paused::{join, pass};
use n_and_i_test_support::{Link, Log, Server, Sharing};

use crate::fixtures::stores::no_hand_offs;

const HOUR: f64 = 3_600.0;

/// Redis reports refusals only to an interval's first registration. This is the link of a member
/// that comes first in every third interval.
struct SometimesFirst(Link);

impl PairStore for SometimesFirst {
    const KIND: &'static str = "sometimes first";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        let mut registered = self.0.register(request).await?;
        if !registered.reply.interval.is_multiple_of(3) {
            registered.refused = None;
        }
        Ok(registered)
    }

    fn recognizes_repeats(&self) -> bool {
        false
    }

    no_hand_offs!();
}

fn start<S: Send + 'static>(registry: impl Registry<S>, config: Config<S>) -> Handle {
    let mut peers = join(registry, config);
    let handle = peers.handle();
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    handle
}

fn warnings(log: &Log) -> usize {
    log.events().iter().filter(|event| event.message == "workers refused").count()
}

/// Starts a member, and then twice deploys a worker with the `wrong` configuration for an hour.
async fn assert_one_warning_for_each_deployment<S: Sharing>(
    link: Link,
    member: impl Registry<S>,
    right: Config<S>,
    wrong: Config<S>,
) {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    link.enable_hand_offs();
    start(member, right);

    for earlier_deployments in 0..2 {
        pass(HOUR).await;
        assert_eq!(warnings(&log), earlier_deployments);
        let refused = start(S::registry(link.clone()), wrong.clone());
        pass(HOUR).await;
        assert_eq!(warnings(&log), earlier_deployments + 1);
        refused.stop();
    }
}

fn with_partitions(count: i32) -> Config<Partitions> {
    with_interval(60).with_partitions(count).unwrap()
}

fn with_interval(seconds: u64) -> Config {
    Config::new("feeds", Duration::from_secs(seconds)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn with_pairs_a_member_warns_once_each_time_a_wrong_deployment_returns() {
    let link = Server::new().link();
    let member = SometimesFirst(link.clone());
    assert_one_warning_for_each_deployment(link, member, with_interval(60), with_interval(70))
        .await;
}

#[tokio::test(start_paused = true)]
async fn with_a_long_interval_a_member_warns_once_each_time_a_wrong_deployment_returns() {
    let link = Server::new().link();
    let member = SometimesFirst(link.clone());
    assert_one_warning_for_each_deployment(link, member, with_interval(300), with_interval(200))
        .await;
}

#[tokio::test(start_paused = true)]
async fn with_partitions_a_member_warns_once_each_time_a_wrong_deployment_returns() {
    let link = Server::new().link();
    assert_one_warning_for_each_deployment(
        link.clone(),
        link,
        with_partitions(4),
        with_partitions(8),
    )
    .await;
}

/// A report has the parameters of the worker that was refused last, so it keeps changing.
#[tokio::test(start_paused = true)]
async fn two_different_wrong_deployments_do_not_repeat_their_warnings() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let server = Server::new();
    for count in [4, 8, 16] {
        start(server.link(), with_partitions(count));
        pass(305.0).await;
    }
    pass(HOUR).await;
    // One for the first wrong worker alone, and at most one for each while both are refused.
    let count = warnings(&log);
    assert!((2..=3).contains(&count), "{count} warnings");
}

#[tokio::test(start_paused = true)]
async fn workers_that_have_taken_over_after_a_change_of_the_interval_do_not_report_themselves() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let link = Server::new().link();
    link.enable_hand_offs();
    let config = |seconds| Config::new("feeds", Duration::from_secs(seconds)).unwrap();
    let old = start(link.clone(), config(5));
    pass(60.0).await;
    let new = start(link, config(30));
    pass(60.0).await;
    assert_eq!(warnings(&log), 1, "the old worker reports the new one");

    old.stop();
    pass(300.0).await;
    assert_eq!(new.status().state, WorkerState::Active);
    assert_eq!(warnings(&log), 1);
}
