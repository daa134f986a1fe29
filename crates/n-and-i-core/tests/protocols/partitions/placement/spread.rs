//! The spread of consecutive ids in a group whose loads do not tell the partitions apart.

use n_and_i_core_support::assert_skew_at_most;

use super::group::Group;

#[track_caller]
fn assert_group_spread(group: &Group) {
    group.assert_all_owned();
    let leases: Vec<_> = group.workers.iter().map(|worker| worker.owned.clone()).collect();
    assert_skew_at_most(&leases, 1.5);
}

#[test]
fn workers_that_start_together_get_evenly_spaced_partitions() {
    for workers in 2..=10 {
        assert_group_spread(&Group::new(vec![0.0; 251]).settle_seconds(&vec![1; workers], 30.0));
    }
}

#[test]
fn partitions_stay_evenly_spaced_as_workers_start_and_stop_one_by_one() {
    // Loads are unknown, zero or equal.
    for (load, seconds) in [(0.0, 15.0), (0.0, 360.0), (1.0, 15.0), (1.0, 360.0)] {
        println!("load {load} for {seconds} s");
        let mut group = Group::new(vec![load; 251]).settle_seconds(&[1], seconds);
        for _ in 2..=5 {
            group.start(1);
            group.run_seconds(15.0);
            assert_group_spread(&group);
        }
        for _ in 0..3 {
            group.stop();
            group.run_seconds(15.0);
            assert_group_spread(&group);
        }
    }
}
