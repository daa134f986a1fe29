//! Findings about published addresses.

use std::time::Duration;

use n_and_i::{Handle, Owner};
use n_and_i_test_support::paused::{partitions, pass};

use super::store::{Store, Worker};

fn start_at(store: &Store, name: &str, address: &str) -> Worker {
    store.start(name, partitions(6).with_address(address).unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_wildcard_address_is_a_finding() {
    let store = Store::new();
    let _workers = ["a", "b", "c", "d"].map(|name| start_at(&store, name, "0.0.0.0:80"));
    let _other = start_at(&store, "e", "http://[::]:80");
    pass(30.0).await;
    store.report().await.assert_problems(&[
        r#""0.0.0.0:80" of a, b, c and 1 more is a wildcard"#,
        r#""http://[::]:80" of e is a wildcard"#,
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_shared_address_is_a_finding_but_a_restart_with_the_same_address_is_not() {
    let store = Store::new();
    let crashed = start_at(&store, "a", "service:80");
    pass(30.0).await;
    crashed.crash();
    // Without a standby period, it is a member before its predecessor counts as silent.
    let config = partitions(6).with_address("service:80").unwrap().with_standby(Duration::ZERO);
    let _restarted = store.start("b", config);
    for _ in 0..30 {
        pass(1.0).await;
        assert!(!store.report().await.text().contains("is shared"));
    }
    let _second = start_at(&store, "c", "service:80");
    pass(60.0).await;
    store.report().await.assert_problems(&[r#""service:80" of b, c is shared"#]);
}

#[tokio::test(start_paused = true)]
async fn a_missing_address_is_a_finding_if_others_have_one_except_during_a_rollout() {
    let store = Store::new();
    let _without = store.start("a", partitions(6));
    pass(90.0).await;
    store.report().await.assert_healthy(&[6]);
    let _with = start_at(&store, "b", "b:80");
    pass(90.0).await;
    store.report().await.assert_problems(&["requests cannot be forwarded to a"]);

    // As in a step of a rollout, only the newcomer gets a grant.
    let _newcomer = start_at(&store, "c", "c:80");
    pass(55.0).await;
    store.report().await.assert_healthy(&[2, 2, 2]);
}

/// Records the outcome of a request to each remote owner, once a second.
async fn forward_for_seconds(seconds: u32, handle: &Handle, record: fn(&Handle, &n_and_i::Peer)) {
    for _ in 0..seconds {
        for partition in 0..6 {
            if let Ok(Owner::Remote(peer)) = handle.owner_of(&partition).await {
                record(handle, &peer);
            }
        }
        pass(1.0).await;
    }
}

/// Returns a store, an owner, and a worker that has reported the owner as unreachable.
async fn with_unreachable_owner() -> (Store, Worker, Worker) {
    let store = Store::new();
    let owner = start_at(&store, "owner", "web\u{202e}:80");
    let forwarder = start_at(&store, "forwarder", "forwarder:80");
    pass(30.0).await;
    forward_for_seconds(40, &forwarder.handle, Handle::record_unreachable).await;
    let report = store.report().await;
    report.assert_problems(&[r#""web\u{202e}:80" of owner is unreachable from forwarder:"#]);
    assert!(!report.text().contains('\u{202e}'));
    (store, owner, forwarder)
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_owner_is_a_finding_only_until_it_is_reachable_or_crashes() {
    let (store, owner, forwarder) = with_unreachable_owner().await;
    forward_for_seconds(30, &forwarder.handle, Handle::record_reachable).await;
    store.report().await.assert_healthy(&[3, 3]);

    owner.crash();
    for _ in 0..30 {
        forward_for_seconds(1, &forwarder.handle, Handle::record_unreachable).await;
        assert!(!store.report().await.text().contains("is unreachable"));
    }
    store.report().await.assert_healthy(&[6]);
}

#[tokio::test(start_paused = true)]
async fn draining_an_unreachable_owner_clears_the_finding() {
    let (store, owner, forwarder) = with_unreachable_owner().await;
    owner.handle.drain().unwrap();
    forward_for_seconds(15, &forwarder.handle, Handle::record_unreachable).await;
    store.report().await.assert_healthy(&[6, 0]);
}

#[tokio::test(start_paused = true)]
async fn rows_fit_a_terminal_with_the_names_and_addresses_of_pods() {
    let store = Store::new();
    let name = "feed-reader-7d9c6b5f4d-x2k9p/1";
    let address = "feed-reader-0.feed-reader.production.svc.cluster.local:8080";
    let _worker = store.start(name, partitions(4096).with_address(address).unwrap());
    pass(30.0).await;
    let report = store.report().await;
    report.assert_shows("\nworking    4096 ");
    report.assert_shows(&format!("{name}\n           at {address}\n"));
    assert!(report.text().lines().all(|line| line.len() <= 80), "{}", report.text());
}
