//! Work that keeps failing.

use n_and_i_core::partitions::PartitionSet;
use n_and_i_core::placement::Cause;

use super::group::{BY_COUNT, Group};

fn three(partitions: usize, weight: u32) -> Group {
    Group::new(vec![1.0; partitions]).settle(&[weight; 3], 100.0)
}

#[test]
fn a_broken_worker_is_tried_ever_less_often_and_gets_work_once_it_recovers() {
    let mut group = three(12, 1);
    group.workers[0].broken = PartitionSet::all(12);
    group.run(25.0);
    assert_eq!(group.counts(), [0, 6, 6]);
    assert_eq!(group.summary().moves[0].cause, Cause::Failure);
    for minutes in [4, 8, 16] {
        let idle = (0..400).take_while(|_| {
            group.run(5.0);
            group.counts()[0] == 0
        });
        assert_eq!((idle.count() + 5) / 12, minutes);
        if minutes == 16 {
            group.workers[0].broken = PartitionSet::new();
        }
        group.run(25.0);
    }
    group.run(300.0);
    assert_eq!(group.counts(), [4; 3]);
}

#[test]
fn nothing_moves_during_or_after_a_shared_outage() {
    let mut group = three(12, 1);
    for (broken, apart) in [(12, 2.0), (0, 40.0)] {
        for index in 0..3 {
            group.workers[index].broken = PartitionSet::all(broken);
            group.run(apart);
        }
        group.run(900.0);
        assert_eq!((group.tally.moves, group.summary().failing.len()), (0, broken as usize));
    }
}

#[test]
fn nothing_moves_in_a_shared_outage_that_spares_idle_partitions() {
    let mut group = three(12, 1);
    let busy: PartitionSet = group.workers.iter().flat_map(|it| it.owned.iter().take(2)).collect();
    group.workers.iter_mut().for_each(|it| it.broken = busy.clone());
    group.run(900.0);
    assert_eq!((group.tally.moves, group.summary().failing.len()), (0, 6));
}

#[test]
fn a_broken_worker_loses_its_work_although_something_fails_on_every_worker() {
    let mut group = three(24, 1);
    group.workers.iter_mut().for_each(|it| it.broken = it.owned.lowest(1));
    group.workers[0].broken = PartitionSet::all(24);
    group.run(25.0);
    assert_eq!(group.counts(), [0, 12, 12]);
}

#[test]
fn a_partition_that_fails_everywhere_tries_each_worker_once() {
    for partitions in [1, 12] {
        let mut group = three(partitions, 1);
        group.workers.iter_mut().for_each(|it| it.broken = PartitionSet::all(1));
        group.run(200.0);
        let (moves, summary) = (group.tally.moves, group.summary());
        assert_eq!(summary.moves.iter().filter(|it| it.cause == Cause::Failure).count(), 2);
        group.run(3_000.0);
        assert_eq!(group.tally.moves, moves);
        group.assert_all_owned();
    }
}

#[test]
fn a_singleton_needs_no_plan_until_it_fails_and_then_moves_for_good() {
    let mut group = three(1, 1);
    group.run(200.0);
    assert_eq!(group.tally.view_requests, 0);
    group.workers.iter_mut().for_each(|it| it.broken = it.owned.clone());
    for seconds in [25.0, 1_000.0] {
        group.run(seconds);
        assert_eq!((group.tally.moves, group.summary().failing), (1, vec![]));
    }
    // A quarantined worker is better than none.
    group.workers.retain(|it| !it.broken.is_empty());
    group.run(15.0);
    group.assert_all_owned();
}

#[test]
fn a_group_that_shares_by_count_only_reports_failures() {
    let mut group = three(12, BY_COUNT);
    group.workers[0].broken = PartitionSet::all(12);
    group.run(100.0);
    let failing = group.summary().failing;
    assert_eq!((group.tally.moves, failing.len()), (0, 4));
    assert_eq!(
        (failing[0].0, &*failing[0].1.error),
        (group.workers[0].id, "disk: 100%; full & hot")
    );
    group.workers[0].broken = PartitionSet::new();
    group.run(6.0);
    assert_eq!(group.summary().failing, []);
}
