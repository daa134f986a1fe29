//! A gateway has no renewals, so it must notice by itself that what it knows is outdated.

use n_and_i::partitions::ViewRequest;
use n_and_i_test_support::paused::pass;
use n_and_i_test_support::{Link, Server};
use n_and_i_tokio::Handle;
use n_and_i_tokio::routing::Gateway;

use super::{Starts, run_each};

/// Starts worker `a`, and a gateway on a link of its own that has seen it.
async fn start(server: &Server) -> (Handle, Link, Gateway) {
    let (a, registry) =
        (run_each(server.link().with_views().join("a")), server.link().with_views());
    pass(15.0).await;
    let gateway = registry.gateway(4);
    assert_eq!(owner(&gateway).await, "a");
    (a, registry, gateway)
}

async fn owner(gateway: &Gateway) -> String {
    let peer = gateway.owner_of(&0).await.unwrap();
    peer.as_ref().map_or("-", |peer| peer.address().unwrap()).to_owned()
}

async fn keep_busy_seconds(gateway: &Gateway, seconds: u32) {
    for _ in 0..10 * seconds {
        let _ = tokio::join!(gateway.owner_of(&0), pass(0.1));
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_refresh_failure_does_not_keep_stale_owners_cached() {
    let server = Server::new();
    let (a, registry, gateway) = start(&server).await;
    tokio::join!(registry.cut_for(1.0), gateway.refresh_owners()).1.unwrap_err();
    a.stop();
    run_each(registry.join("b"));
    pass(60.0).await;
    assert_eq!(owner(&gateway).await, "b");
}

#[tokio::test(start_paused = true)]
async fn a_gateway_does_not_return_stale_owners_when_the_group_is_gone() {
    let server = Server::new();
    let (a, _, gateway) = start(&server).await;
    a.stop();
    pass(60.0).await;
    server.restart();
    assert_eq!(owner(&gateway).await, "-");
}

#[tokio::test(start_paused = true)]
async fn a_gateway_does_not_return_stale_owners_while_the_group_starts_again() {
    let (a, registry, gateway) = start(&Server::new()).await;
    a.stop();
    pass(60.0).await;
    run_each(registry.join("b"));
    pass(1.0).await;
    assert_eq!(owner(&gateway).await, "-");
}

#[tokio::test(start_paused = true)]
async fn a_gateway_forgets_a_crashed_owner_even_if_no_worker_is_left_to_evict_it() {
    let (a, registry, gateway) = start(&Server::new()).await;
    // A forced stop tells the registry nothing, like a crash.
    a.stop();
    a.stop();
    keep_busy_seconds(&gateway, 65).await;
    assert_eq!(owner(&gateway).await, "-");
    run_each(registry.join("b"));
    keep_busy_seconds(&gateway, 15).await;
    assert_eq!(owner(&gateway).await, "b");
}

#[tokio::test(start_paused = true)]
async fn an_expired_group_is_not_read_over_and_over() {
    let (a, registry, gateway) = start(&Server::new()).await;
    a.stop();
    pass(60.0).await;
    registry.take_views();
    keep_busy_seconds(&gateway, 20).await;
    let sent = registry.take_views();
    assert_eq!(sent.iter().filter(|request| **request == ViewRequest::Read).count(), 1);
    assert!((64..=130).contains(&sent.len()), "{} requests in four intervals", sent.len());
}

#[tokio::test(start_paused = true)]
async fn a_gateway_eventually_finds_the_owner_although_registry_reads_are_slow() {
    let (_, registry, _) = start(&Server::new()).await;
    let gateway = registry.with_view_latency(6.0).gateway(4);
    keep_busy_seconds(&gateway, 20).await;
    assert_eq!(owner(&gateway).await, "a");
}

#[tokio::test(start_paused = true)]
async fn repeated_refreshes_read_an_unchanged_group_only_once_per_interval() {
    let (_a, registry, gateway) = start(&Server::new()).await;
    registry.take_views();
    for _ in 0..22 {
        pass(1.0).await;
        gateway.refresh_owners().await.unwrap();
    }
    assert_eq!(
        registry.take_views().iter().filter(|request| **request == ViewRequest::Read).count(),
        4
    );
}
