//! What a wider gap costs, at an interval of 5 s. `docs/reference/margins.md` states these figures.

use std::time::Duration;

use n_and_i_test_support::paused::{pairs, pass};
use n_and_i_tokio::TestRegistry;
use tokio::task::JoinSet;

/// Returns the shortest drain window of ten workers, when ten more join ahead of them.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn shortest_drain_window(gap: f64) -> Duration {
    let registry = TestRegistry::new();
    let config = pairs("wide").with_gap(gap).unwrap();
    let start_ten = || [(); 10].map(|()| registry.discover(config.clone()).unwrap());
    let mut members = start_ten();
    // The newcomers' standby period then ends just after an interval has begun.
    pass(42.6).await;
    let mut windows = JoinSet::new();
    for peers in &mut members {
        let lease = peers.next().await.unwrap().lease().expect("the group has settled");
        windows.spawn(async move {
            lease.ended().await;
            lease.drain_window().remaining()
        });
    }
    let _newcomers = start_ten();
    windows.join_all().await.into_iter().min().unwrap()
}

#[test]
fn a_gap_above_a_quarter_shortens_the_drain_window_when_many_workers_join() {
    for (gap, millis) in [(0.15, 837), (0.25, 781), (0.3, 437)] {
        let window = shortest_drain_window(gap);
        assert!(window.as_millis().abs_diff(millis) <= 5, "gap of {gap}: {window:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_runs_out_has_no_drain_window_from_a_gap_of_37_percent() {
    for (gap, has_window) in [(0.36, true), (0.37, false)] {
        let config = pairs("wide").with_gap(gap).unwrap();
        let mut peers = TestRegistry::new().discover(config).unwrap();
        pass(30.0).await;
        let lease = peers.next().await.unwrap().lease().expect("the worker has a pair");
        assert_eq!(lease.drain_window().remaining() > lease.remaining(), has_window, "{gap}");
    }
}
