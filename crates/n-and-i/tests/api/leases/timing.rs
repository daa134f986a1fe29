//! Statements about time, which tests on real servers leave to virtual time.

use std::task::Poll;

use n_and_i::{Config, Reason};
use n_and_i_test_support::Sharing;
use n_and_i_test_support::manual::{INTERVAL, Workers, change, config, poll_change};

use super::{Size, partitioned, settled};

/// Asserts that both workers own tasks again within `intervals` after a long outage, at whichever
/// phase it ends.
fn recovers_within_intervals<S: Sharing>(intervals: u32, config: &Config<S>, loses_data: bool) {
    for phase in 0..20 {
        let mut group = Workers::new(config.clone());
        (0..2).for_each(|_| group.join());
        group.pass(6 * INTERVAL);
        group.registry.cut();
        group.pass(6 * INTERVAL + phase * INTERVAL / 20);
        assert!(group.peers.iter_mut().all(|peers| change(peers).lease().is_none()));
        if loses_data {
            group.registry.server().restart();
        }
        group.registry.restore();
        group.pass(intervals * INTERVAL);
        for peers in &mut group.peers {
            let latest = change(peers);
            assert!(latest.lease().is_some_and(|lease| lease.is_live()), "{phase}: {latest}");
        }
    }
}

#[test]
fn a_group_recovers_from_an_outage_as_fast_as_the_conformance_tables_say() {
    for loses_data in [false, true] {
        recovers_within_intervals(5, &config(), loses_data);
        recovers_within_intervals(4, &partitioned(12), loses_data);
    }
}

#[test]
fn sixty_workers_that_join_at_once_get_equal_shares_and_no_lease_expires() {
    let (mut group, _) = settled(Size { workers: 4, partitions: 256 });
    (0..60).for_each(|_| group.join());
    let mut owned = [0; 64];
    for _ in 0..4 * 50 {
        group.pass(INTERVAL / 50);
        for (peers, owned) in group.peers.iter_mut().zip(&mut owned) {
            while let Poll::Ready(Some(change)) = poll_change(peers) {
                assert_ne!(change.reason(), Some(Reason::Expired));
                *owned = change.lease().map_or(0, |lease| lease.partitions().len());
            }
        }
    }
    assert_eq!(owned, [4; 64]);
}
