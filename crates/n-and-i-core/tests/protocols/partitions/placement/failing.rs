//! Tests how placement moves partitions away from a worker on which their work keeps failing.

use std::collections::BTreeSet;

use n_and_i_core::partitions::PartitionSet;
use n_and_i_core::partitions::placement::{Cause, Diagnostic};

use super::group::{BY_COUNT, Group};

/// Returns a stable group of three workers that balance their load.
fn three_sharing(partitions: usize) -> Group {
    let weight = 1;
    three_with_weight(partitions, weight)
}

fn three_with_weight(partitions: usize, weight: u32) -> Group {
    Group::new(vec![1.0; partitions]).settle_seconds(&[weight; 3], 100.0)
}

/// Runs until the first worker's number of partitions changes. Returns the seconds that took, and
/// the new number.
fn next_change(group: &mut Group) -> (u32, u32) {
    let before = group.counts()[0];
    let seconds = (1..10_000).find(|_| {
        group.run_seconds(1.0);
        group.counts()[0] != before
    });
    group.run_seconds(1.0);
    (seconds.expect("the number changes") + 1, group.counts()[0])
}

#[test]
fn a_broken_worker_loses_its_work_in_growing_batches_within_a_minute() {
    let mut group = three_sharing(219);
    group.workers[0].broken = PartitionSet::all(219);
    let changes = [(); 3].map(|()| next_change(&mut group));
    assert_eq!(changes.map(|(_, count)| count), [72, 64, 0]);
    assert!(changes.iter().map(|(seconds, _)| seconds).sum::<u32>() <= 60, "{changes:?}");
    assert_eq!(group.summary().moves[0].cause, Cause::Failure);
}

#[test]
fn a_broken_worker_is_probed_ever_less_often_and_gets_work_in_steps_once_it_recovers() {
    let mut group = three_sharing(24);
    group.workers[0].broken = PartitionSet::all(24);
    group.run_seconds(40.0);
    assert_eq!(group.counts(), [0, 12, 12]);
    for minutes in [2, 4, 8, 16, 16] {
        let (seconds, count) = next_change(&mut group);
        assert_eq!((seconds / 60, count), (minutes, 1));
        let (seconds, count) = next_change(&mut group);
        assert!(seconds <= 8 && count == 0, "{seconds} s, {count} partitions");
    }
    group.workers[0].broken = PartitionSet::new();
    assert_eq!([(); 3].map(|()| next_change(&mut group).1), [1, 5, 8]);
    assert_eq!(group.counts(), [8; 3]);
}

/// Returns the causes of the moves that the workers have reported since the previous call.
fn take_causes(group: &mut Group) -> BTreeSet<Cause> {
    let causes = group.tally.diagnostics.drain(..).filter_map(|diagnostic| match diagnostic {
        Diagnostic::Assigned { cause, .. } => Some(cause),
        _ => None,
    });
    causes.collect()
}

#[test]
fn partitions_return_after_a_probation_for_load_and_go_to_a_new_worker_for_membership() {
    let mut group = three_sharing(24);
    group.workers[0].broken = PartitionSet::all(24);
    group.run_seconds(40.0);
    assert_eq!(group.counts(), [0, 12, 12]);
    take_causes(&mut group);

    group.workers[0].broken = PartitionSet::new();
    group.run_seconds(400.0);
    assert_eq!(group.counts(), [8; 3]);
    assert_eq!(take_causes(&mut group), [Cause::Load].into());
    assert_eq!(group.summary().moves[0].cause, Cause::Load);

    group.start(1);
    group.run_seconds(60.0);
    assert_eq!(group.counts(), [6; 4]);
    assert_eq!(group.summary().moves[0].cause, Cause::Membership);
}

#[test]
fn a_recovered_worker_regains_its_share_despite_a_partition_that_fails_everywhere() {
    let mut group = three_sharing(24);
    let bad = group.workers[0].owned.highest(1);
    group.workers.iter_mut().for_each(|worker| worker.broken = bad.clone());
    group.workers[0].broken = PartitionSet::all(24);
    group.run_seconds(60.0);
    assert_eq!(group.workers[0].owned, bad);
    group.workers[0].broken = bad;
    group.run_seconds(400.0);
    assert_eq!(group.counts(), [8; 3]);
}

#[test]
fn a_worker_on_which_one_partition_failed_still_gets_more_work_later() {
    let mut group = three_sharing(48);
    group.workers[0].broken = group.workers[0].owned.lowest(1);
    group.run_seconds(900.0);
    assert_eq!(group.summary().failing, []);
    group.workers.pop();
    group.run_seconds(60.0);
    assert!(group.counts()[0] >= 22, "{:?}", group.counts());
}

#[test]
fn a_worker_with_a_long_known_bad_partition_is_evacuated_at_once_when_it_breaks() {
    let mut group = three_sharing(24);
    let bad = group.workers[0].owned.lowest(1);
    group.workers.iter_mut().for_each(|worker| worker.broken = bad.clone());
    group.run_seconds(1_800.0);
    group.workers[0].broken = PartitionSet::all(24);
    group.run_seconds(90.0);
    assert_eq!(group.workers[0].owned, bad);
}

#[test]
fn nothing_moves_during_or_after_a_shared_outage() {
    let mut group = three_sharing(12);
    for (broken, apart) in [(12, 2.0), (0, 40.0)] {
        for index in 0..3 {
            group.workers[index].broken = PartitionSet::all(broken);
            group.run_seconds(apart);
        }
        group.run_seconds(900.0);
        assert_eq!((group.tally.moves, group.summary().failing.len()), (0, broken as usize));
    }
}

#[test]
fn nothing_moves_in_a_shared_outage_that_spares_idle_partitions() {
    let mut group = three_sharing(12);
    let busy: PartitionSet =
        group.workers.iter().flat_map(|worker| worker.owned.iter().take(2)).collect();
    group.workers.iter_mut().for_each(|worker| worker.broken = busy.clone());
    group.run_seconds(900.0);
    assert_eq!((group.tally.moves, group.summary().failing.len()), (0, 6));
}

#[test]
fn a_broken_worker_loses_its_work_although_something_fails_on_every_worker() {
    let mut group = three_sharing(24);
    group.workers.iter_mut().for_each(|worker| worker.broken = worker.owned.lowest(1));
    group.workers[0].broken = PartitionSet::all(24);
    group.run_seconds(60.0);
    assert_eq!(group.counts(), [0, 12, 12]);
}

#[test]
fn a_partition_that_fails_on_every_worker_moves_less_and_less_often() {
    for partitions in [1, 12] {
        let mut group = three_sharing(partitions);
        let owned =
            |group: &Group| group.workers.iter().map(|worker| worker.owned.clone()).collect();
        let before: Vec<_> = owned(&group);
        group.workers.iter_mut().for_each(|worker| worker.broken = PartitionSet::all(1));
        group.run_seconds(90.0);
        let moves = group.summary().moves;
        let tried =
            moves.iter().filter(|change| change.cause == Cause::Failure).map(|change| change.to);
        assert_eq!(tried.collect::<BTreeSet<_>>().len(), 3);
        group.run_seconds(3_510.0);
        assert_eq!((group.tally.moves, owned(&group)), (10, before.clone()));
        group.run_seconds(3_600.0);
        assert_eq!((group.tally.moves, owned(&group)), (12, before));
    }
}

#[test]
fn a_single_partition_stays_put_until_it_fails_and_then_moves_exactly_once() {
    let mut group = three_sharing(1);
    group.run_seconds(200.0);
    assert_eq!(group.tally.view_requests, 0);
    group.workers.iter_mut().for_each(|worker| worker.broken = worker.owned.clone());
    for seconds in [25.0, 1_000.0] {
        group.run_seconds(seconds);
        assert_eq!((group.tally.moves, group.summary().failing), (1, vec![]));
    }
    // Once only the failing worker is left, it must get every partition.
    group.workers.retain(|worker| !worker.broken.is_empty());
    group.run_seconds(15.0);
    group.assert_all_owned();
}

#[test]
fn without_load_balancing_failing_partitions_are_reported_but_not_moved() {
    let mut group = three_with_weight(12, BY_COUNT);
    group.workers[0].broken = PartitionSet::all(12);
    group.run_seconds(100.0);
    let failing = group.summary().failing;
    assert_eq!((group.tally.moves, failing.len()), (0, 4));
    assert_eq!(
        (failing[0].0, &*failing[0].1.error),
        (group.workers[0].id, "disk: 100%; full & hot")
    );
    group.workers[0].broken = PartitionSet::new();
    group.run_seconds(6.0);
    assert_eq!(group.summary().failing, []);
}

#[test]
#[ignore = "long run in virtual time"]
fn a_broken_worker_does_not_get_its_work_back_when_a_second_worker_breaks() {
    let mut group = three_sharing(1_024);
    for broken in 0..2 {
        group.workers[broken].broken = PartitionSet::all(1_024);
        group.run_seconds(200.0);
    }
    for _ in 0..120 {
        group.run_seconds(5.0);
        // The healthy worker is filled to twice its fair count, less a probe for each of the
        // others.
        let counts = group.counts();
        assert!(counts[0] <= 1 && (682..=684).contains(&counts[2]), "{counts:?}");
    }
}

#[test]
fn a_partition_that_failed_on_every_worker_moves_to_a_new_worker_within_a_minute() {
    let mut group = Group::new(vec![1.0]).settle_seconds(&[1; 2], 50.0);
    group.workers.iter_mut().for_each(|worker| worker.broken = PartitionSet::all(1));
    group.run_seconds(1_500.0);
    group.workers.retain(|worker| !worker.owned.is_empty());
    group.start(1);
    group.run_seconds(60.0);
    assert_eq!(group.counts(), [0, 1]);
}

#[test]
#[ignore = "long run in virtual time"]
fn a_shared_outage_moves_nothing_if_more_partitions_fail_than_a_note_lists() {
    let mut group = Group::new(vec![1.0; 2_048]).settle_seconds(&[1, 1, 4], 300.0);
    for worker in &mut group.workers {
        worker.broken = PartitionSet::all(2_048);
        worker.speed = 0.0;
    }
    group.run_seconds(900.0);
    assert_eq!(group.tally.moves, 0);
}

#[test]
fn a_broken_worker_gets_no_work_back_while_the_only_healthy_worker_is_full() {
    let mut group = Group::new(vec![1.0; 24]).settle_seconds(&[3, 1], 100.0);
    group.workers[0].broken = PartitionSet::all(24);
    group.run_seconds(60.0);
    // The small worker is at its bound. A probe would leave it with less than the broken worker.
    for second in 0..1_200 {
        group.run_seconds(1.0);
        assert_eq!(group.counts(), [12, 12], "after {second} s");
    }
    group.workers[0].broken = PartitionSet::new();
    group.run_seconds(300.0);
    assert!(group.counts()[0] >= 17, "{:?}", group.counts());
}

#[test]
fn a_partition_does_not_return_to_a_broken_worker_when_its_new_owner_leaves() {
    for is_graceful in [true, false] {
        let mut group = Group::new(vec![1.0; 48]).settle_seconds(&[1; 4], 100.0);
        group.workers[0].broken = PartitionSet::all(48);
        assert_eq!(next_change(&mut group).1, 11);
        let target = group.counts().iter().position(|count| *count == 13).unwrap();
        if is_graceful {
            group.workers[target].is_leaving = true;
            group.workers[target].machine.handle_leave(group.now);
        } else {
            group.workers.remove(target);
        }
        for second in 0..60 {
            group.run_seconds(1.0);
            assert!(group.counts()[0] <= 11, "{:?} after {second} s", group.counts());
        }
        assert_eq!(group.counts(), [0, 24, 24]);
    }
}
