//! `Config::with_max_backoff` limits the delay before a retry in every loop, and changes nothing
//! else.

use std::cell::RefCell;
use std::future::ready;
use std::time::Duration;

use futures_lite::FutureExt;
use n_and_i::{Config, JobOptions, Partitions, TaskSource};
use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_test_support::{Log, Server};
use tokio::time::{Instant, timeout};

use crate::fixtures::task_service::Service;

const SECOND: Duration = Duration::from_secs(1);
/// The period of `run_jobs`, by which its retries can be late.
const PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Loop {
    Tasks,
    Each,
    Singleton,
    JobsOfPeers,
    JobsOfLease,
}

const LOOPS: [Loop; 5] =
    [Loop::Tasks, Loop::Each, Loop::Singleton, Loop::JobsOfPeers, Loop::JobsOfLease];

fn limited<S>(config: Config<S>, max: Option<u32>) -> Config<S> {
    match max {
        Some(seconds) => config.with_max_backoff(seconds * SECOND).unwrap(),
        None => config,
    }
}

/// Runs work that fails after `length` seconds each time, for 150 seconds. Returns the delay before
/// each retry.
async fn delays(kind: Loop, max: Option<u32>, length: f64) -> Vec<Duration> {
    let runs = &RefCell::new(Vec::new());
    let fail = move || async move {
        let began = Instant::now();
        pass(length).await;
        runs.borrow_mut().push(began..Instant::now());
        Err::<(), _>("the site is down")
    };
    let start = |config: Config<Partitions>| join(Server::new().link(), limited(config, max));
    let options = &JobOptions::new(1, 60 * SECOND).unwrap().with_period(PERIOD).unwrap();
    let due = || ready(Ok::<_, &str>(vec![(0, ())]));
    let work = async {
        match kind {
            Loop::Tasks => {
                let source = TaskSource::new(move |_| due());
                start(partitions(1)).run_tasks(source, |_| fail()).await
            }
            Loop::Each => start(partitions(1)).run_each(|_| fail()).await,
            Loop::Singleton => {
                let config = Config::singleton("feeds", 5 * SECOND).unwrap();
                start(config).run_singleton(|_| fail()).await
            }
            Loop::JobsOfPeers => {
                start(partitions(1)).run_jobs(options, |_, _| due(), |_, (), _| fail()).await;
                Ok(())
            }
            Loop::JobsOfLease => {
                let peers = join(Server::new().link(), limited(pairs("feeds"), max));
                let work = peers.run(async |lease| {
                    lease.run_jobs(options, |_| due(), |_, ()| fail()).await;
                    Ok(())
                });
                work.await
            }
        }
    };
    timeout(150 * SECOND, work.boxed_local()).await.unwrap_err();
    runs.take().array_windows().map(|[run, next]| next.start - run.end).collect()
}

#[tokio::test(start_paused = true)]
async fn every_loop_retries_within_the_limit_with_any_jitter() {
    for kind in LOOPS {
        let delays = delays(kind, Some(5), 0.0).await;
        assert!(delays.len() > 20, "{kind:?} must reach every jitter: {delays:?}");
        let allowed = 3 * SECOND..=5 * SECOND + PERIOD;
        assert!(delays[2..].iter().all(|delay| allowed.contains(delay)), "{kind:?}: {delays:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_greatest_limit_is_the_default_and_the_least_does_not_hasten_the_third_failure() {
    for kind in LOOPS {
        let default = delays(kind, None, 0.0).await;
        assert!(default.iter().any(|delay| *delay >= 32 * SECOND), "{kind:?}: {default:?}");
        assert_eq!(delays(kind, Some(90), 0.0).await, default, "{kind:?}");
        assert_eq!(delays(kind, Some(3), 0.0).await[..2], default[..2], "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_outlasts_the_limit_but_not_a_minute_does_not_reset_the_backoff() {
    for kind in LOOPS {
        let delays = delays(kind, Some(5), 20.0).await;
        assert!(delays[2] >= 3 * SECOND, "{kind:?}: {delays:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn run_jobs_remembers_a_failure_for_longer_than_the_limit() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let options = JobOptions::new(1, SECOND).unwrap().with_period(50 * SECOND).unwrap();
    let peers = join(Server::new().link(), limited(partitions(1), Some(3)));
    let due = |_, _| ready(Ok::<_, &str>(vec![(0, ())]));
    let work = peers.run_jobs(&options, due, async |_, (), _| Err("the site is down"));
    timeout(100 * SECOND, work).await.unwrap_err();
    let failures = log.events().into_iter().filter(|event| event.message == "task failed");
    let delays: Vec<_> = failures.map(|event| event.fields["delay"].clone()).collect();
    assert!(delays[1].starts_with("2."), "the backoff must have grown: {delays:?}");
}

#[tokio::test(start_paused = true)]
async fn the_limit_does_not_apply_to_failed_loads() {
    let loads = async |max| {
        let service = Service::default();
        service.state().loader = "fails";
        service.join_with(Server::new().link(), 0, limited(partitions(1), max), None);
        pass(100.0).await;
        service.state().loads.len()
    };
    assert_eq!(loads(Some(3)).await, loads(None).await);
}

#[test]
fn the_limit_is_not_sent_to_the_registry() {
    let group = |max| format!("{:?}", limited(partitions(1), max).group());
    assert_eq!(group(Some(3)), group(None));
}
