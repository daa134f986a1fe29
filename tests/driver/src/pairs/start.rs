//! A new group on `TestRegistry` settles within the four intervals that the guide to testing names.

use n_and_i::Lease;
use n_and_i_test_support::paused::{pairs, pass};
use n_and_i_tokio::TestRegistry;
use tokio::time::{Duration, timeout};

#[test]
fn up_to_fifty_workers_have_their_final_pairs_after_four_intervals() {
    for count in 1..=50 {
        // Like a user's test, each group begins with its runtime's clock.
        check_start(count);
    }
}

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn check_start(count: i64) {
    let registry = TestRegistry::new();
    let mut workers: Vec<_> =
        (0..count).map(|_| registry.discover(pairs("new")).unwrap()).collect();
    pass(20.0).await;
    let mut leases = Vec::new();
    for peers in &mut workers {
        let change = timeout(Duration::ZERO, peers.next()).await.unwrap().unwrap();
        leases.extend(change.lease().filter(|lease| lease.n() == count));
    }
    assert_eq!(leases.len(), workers.len());
    pass(10.0).await;
    assert!(leases.iter().all(Lease::is_live), "{count} workers");
}
