//! The work of `run` returns while its lease is live.

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use n_and_i::{Config, Peers};
use n_and_i_test_support::paused::{block, join, pairs, partitions, pass};
use n_and_i_test_support::{Ledger, Log, Server, Sharing};
use tokio::sync::oneshot;

use crate::worker::moved::work;

const ENDED: &str = "work ended the worker";

/// Why the work returns.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Cause {
    /// It watches the worker's shutdown signal, and sees it before the driver does.
    SharedSignal,
    /// Like `SharedSignal`, but the worker was given a second signal that completes too.
    TwoSignals,
    /// It calls `shutdown` first.
    Purpose,
    Mistake,
    Error,
}

struct Outcome {
    /// Whether all tasks are served a second after `run` has returned.
    is_handed_over: bool,
    log: Log,
}

fn start<S: Sharing>(server: &Server, config: &Config<S>) -> Peers<S> {
    let link = server.link();
    link.enable_hand_offs();
    join(S::registry(link), config.clone().with_standby(Duration::from_secs(30)))
}

/// Replaces one of two workers, whose work returns while its successor stands by.
async fn replace<S: Sharing>(config: Config<S>, cause: Cause) -> Outcome {
    let (server, ledger, log) = (Server::new(), Ledger::default(), Log::default());
    let _logging = tracing::subscriber::set_default(log.clone());
    let (sender, signal) = oneshot::channel::<()>();
    let signal = signal.map(drop).shared();
    let mut peers = start(&server, &config).with_graceful_shutdown(signal.clone());
    if cause == Cause::TwoSignals {
        peers = peers.with_graceful_shutdown(signal);
    }
    let handle = peers.handle();
    work(start(&server, &config), 2, &ledger);
    pass(70.0).await;
    work(start(&server, &config), 3, &ledger);

    let (mut sender, calls) = (Some(sender), Cell::new(0));
    let running = peers.run(async |lease| {
        calls.update(|count| count + 1);
        let owned = (0..12).filter(|&task| lease.owns(task));
        let _jobs: Vec<_> = owned.map(|task| ledger.begin(1, task, lease.token())).collect();
        pass(5.0).await;
        assert!(lease.is_live());
        match cause {
            Cause::SharedSignal | Cause::TwoSignals => drop(sender.take()),
            Cause::Purpose => handle.shutdown(),
            Cause::Mistake => {}
            Cause::Error => return Err("broken"),
        }
        Ok(())
    });
    assert_eq!(running.await.is_err(), cause == Cause::Error);
    assert_eq!(calls.get(), 1);
    pass(1.0).await;
    Outcome { is_handed_over: ledger.served_within(0.6).await == (12, vec![2, 3]), log }
}

async fn in_each_mode(cause: Cause) -> [Outcome; 3] {
    [
        replace(pairs("feeds"), cause).await,
        replace(partitions(12), cause).await,
        replace(partitions(12).with_announced_stop(true), cause).await,
    ]
}

#[tokio::test(start_paused = true)]
async fn work_that_returns_in_a_requested_stop_hands_over_without_a_warning() {
    for cause in [Cause::SharedSignal, Cause::TwoSignals, Cause::Purpose] {
        for Outcome { is_handed_over, log } in in_each_mode(cause).await {
            assert!(is_handed_over, "{cause:?}");
            assert_eq!(
                [log.count(ENDED), log.count("shutdown was cut short")],
                [0, 0],
                "{cause:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_returns_by_mistake_hands_over_and_warns_once() {
    for Outcome { is_handed_over, log } in in_each_mode(Cause::Mistake).await {
        assert!(is_handed_over);
        assert_eq!(log.count(ENDED), 1);
        assert!(log.find(ENDED).unwrap().fields["advice"].contains("`pause`"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_still_forces_the_stop() {
    for Outcome { is_handed_over, log } in in_each_mode(Cause::Error).await {
        assert!(!is_handed_over);
        assert_eq!(log.count(ENDED), 1);
    }
}

/// The process freezes after the work has returned. The driver then has no lease to hand over, and
/// ends in the poll in which it learns of the shutdown.
#[tokio::test(start_paused = true)]
async fn a_driver_that_stops_at_once_still_notices_the_shared_signal() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let (sender, signal) = oneshot::channel::<()>();
    let peers = join(Server::new().link(), pairs("feeds")).with_graceful_shutdown(signal.map(drop));
    let (on_return, has_returned) = oneshot::channel::<()>();
    let mut senders = Some((sender, on_return));
    let running = peers.run(async |_| {
        drop(senders.take());
        Ok::<_, &str>(())
    });
    let freeze = has_returned.map(|_| block(60.0));
    tokio::join!(biased; running, freeze).0.unwrap();
    assert_eq!(log.count(ENDED), 0);
}
