//! The states that a worker's status goes through, and which of them count as healthy.

use std::time::Duration;

use n_and_i_test_support::paused::{discover, join, pairs, partitions, pass};
use n_and_i_test_support::{Ledger, Server};
use n_and_i_tokio::Handle;
use n_and_i_tokio::operations::{DrainError, WorkerState};

use crate::worker::moved::work;

/// Returns the states in the next `seconds`, each with whether it is healthy.
async fn states_within(seconds: u32, worker: &Handle) -> Vec<(&'static str, bool)> {
    let mut history = Vec::new();
    for _ in 0..10 * seconds {
        let status = worker.status();
        history.push((status.state.as_str(), status.is_healthy()));
        pass(0.1).await;
    }
    history.dedup();
    history
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_healthy_from_its_first_registration_until_an_outage_or_its_stop() {
    let link = Server::new().link();
    link.enable_hand_offs();
    let mut peers = join(link.clone(), pairs("feeds"));
    let worker = peers.handle();
    let expected = [("starting", false), ("idle", true), ("active", true)];
    assert_eq!(states_within(30, &worker).await, expected);
    link.cut();
    let expected = [("active", true), ("idle", true), ("disconnected", false)];
    assert_eq!(states_within(30, &worker).await, expected);
    assert!(worker.status().is_ready, "an outage must not end the readiness");
    link.restore();
    let expected = [("disconnected", false), ("idle", true), ("active", true)];
    assert_eq!(states_within(30, &worker).await, expected);
    assert!(worker.last_error().is_none());

    // The consumer takes its lease, and never reports the end of the drain.
    peers.next().await.unwrap().lease().unwrap();
    worker.shutdown();
    assert_eq!(states_within(30, &worker).await, [("stopping", false), ("stopped", false)]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_never_reached_its_registry_is_disconnected() {
    let link = Server::new().link();
    link.cut();
    let peers = join(link, pairs("feeds"));
    pass(0.1).await;
    let error = peers.handle().last_error().unwrap();
    let expected = format!("disconnected, pair: none, last error: {error}");
    assert_eq!(peers.handle().status().to_string(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_driver_stalls_is_disconnected_without_an_error() {
    let (peers, mut driver) = discover(Server::new().link(), pairs("feeds"));
    tokio::time::timeout(Duration::from_secs(30), &mut driver).await.unwrap_err();
    pass(10.0).await;
    let status = peers.handle().status();
    assert!(status.state == WorkerState::Disconnected && status.last_error.is_none(), "{status}");
}

#[tokio::test(start_paused = true)]
async fn a_spare_worker_is_disconnected_when_a_lease_from_its_last_renewal_would_have_ended() {
    let server = Server::new();
    let _owner = join(server.link(), partitions(1));
    pass(30.0).await;
    let link = server.link();
    let spare = join(link.clone(), partitions(1));
    pass(30.0).await;
    link.cut();
    let age = spare.handle().status().since_renewal.unwrap();
    // A renewal keeps a lease live for 7/4 of an interval, which is 8.75 seconds.
    pass(8.74 - age.as_secs_f64()).await;
    assert_eq!(spare.handle().status().state, WorkerState::Idle);
    pass(0.02).await;
    assert_eq!(spare.handle().status().state, WorkerState::Disconnected);
}

#[tokio::test(start_paused = true)]
async fn a_drained_worker_that_pauses_its_renewals_is_disconnected_only_once_a_request_fails() {
    let server = Server::new();
    let peers = join(server.link(), partitions(12));
    let worker = work(peers, 1, &Ledger::default());
    pass(20.0).await;
    worker.force_drain().unwrap();
    assert_eq!(states_within(10, &worker).await, [("draining", true), ("drained", true)]);

    // The drained worker steps aside for 20 s, and the new group then refuses it.
    let _successor = join(server.link(), partitions(7));
    assert_eq!(states_within(18, &worker).await, [("drained", true)]);
    assert!(worker.status().since_renewal > Some(Duration::from_secs(10)));
    assert_eq!(states_within(30, &worker).await, [("drained", true), ("disconnected", false)]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_cannot_be_drained_from_the_moment_it_is_told_to_stop() {
    let worker = work(join(Server::new().link(), partitions(12)), 1, &Ledger::default());
    pass(20.0).await;
    worker.shutdown();
    assert_eq!([worker.drain(), worker.force_drain()], [Err(DrainError::Stopped); 2]);

    let (peers, driver) = discover(Server::new().link(), partitions(12));
    drop(driver);
    assert_eq!(peers.handle().force_drain(), Err(DrainError::Stopped));
}
