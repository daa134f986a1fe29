//! Measures the lost work and the partition moves that changes of membership and load cause.

use std::sync::OnceLock;
use std::time::Duration;

use n_and_i_core::partitions::placement::{ByCount, Cause, Diagnostic, MAX_PARTITIONS};
use n_and_i_core_support::effort::short_or_full;

use super::group::{BY_COUNT, Group, Tally};

/// Ten workers and 251 partitions, of which the k-th heaviest has a load of 1 / (k + 5).
fn skewed(weight: u32, variant: u32) -> Group {
    static SETTLED: [OnceLock<Group>; 8] = [const { OnceLock::new() }; 8];
    let loads =
        (0..251).map(|partition| 1.0 / f64::from((partition + 9) * (37 + 20 * variant) % 251 + 5));
    // The planner trusts a load only after four full samples, so a planned group runs longer.
    let seconds = if weight == BY_COUNT { 60.0 } else { 360.0 } + 0.3 * f64::from(variant);
    let settle = || Group::new(loads.collect()).settle_seconds(&[weight; 10], seconds);
    SETTLED[(2 * variant + weight) as usize].get_or_init(settle).clone()
}

fn roll(group: &mut Group, weight: u32) {
    for _ in 0..group.workers.len() {
        group.start(weight);
        group.run_seconds(2.9);
        group.stop();
        group.run_seconds(1.0);
    }
}

/// Compares the mean cost of an event with and without a plan. Returns the moves under a plan.
fn compare(name: &str, event: impl Fn(&mut Group, u32)) -> f64 {
    let [by_count, planned] = [BY_COUNT, 1].map(|weight| {
        (0..4).fold((0.0, 0.0), |(lost, moves), variant| {
            let mut group = skewed(weight, variant);
            // When sharing by count, the lost work would depend on which partitions the leaving
            // worker happens to own. Equal loads remove that chance.
            if weight == BY_COUNT {
                group.loads.fill(1.0);
            }
            event(&mut group, weight);
            group.run_seconds(50.0);
            group.assert_all_owned();
            (lost + group.tally.lost / 4.0, moves + f64::from(group.tally.moves) / 4.0)
        })
    });
    println!("{name}: seconds lost and moves: {by_count:.3?} by count, {planned:.3?} by plan");
    assert!(planned.0 <= by_count.0 + 0.05, "{name}");
    planned.1
}

#[test]
fn scaling_interrupts_barely_more_work_with_load_balancing_than_without() {
    assert!(compare("added", Group::start) < 30.0);
    assert!(compare("removed", |group, _| group.stop()) < 35.0);
}

#[test]
fn a_crash_interrupts_barely_more_work_with_load_balancing_than_without() {
    assert!(compare("crashed", |group, _| drop(group.workers.remove(0))) < 35.0);
}

#[test]
fn a_rolling_update_moves_each_partition_once() {
    assert!(compare("all replaced", roll) <= 251.0);
}

#[test]
fn the_partitions_of_a_stopped_worker_are_kept_for_its_replacement() {
    let moves = compare("all replaced, old first", |group, weight| {
        for _ in 0..10 {
            group.stop();
            group.run_seconds(1.0);
            group.start(weight);
            group.run_seconds(2.9);
        }
    });
    assert!(moves <= 251.0);
}

/// A successor whose proposed plan loses against another planner's owns partitions before it has
/// published a note or has a part in the plan. The others must not take it for a worker without
/// load balancing.
#[test]
fn a_replacement_worker_that_joins_during_planning_does_not_disable_load_balancing() {
    for ticks in 0..100 {
        let weight = 1;
        let variant = 0;
        let mut group = skewed(weight, variant);
        let share = group.counts()[0];
        group.stop();
        group.run_seconds(0.02 * f64::from(ticks));
        group.start(1);
        group.run_seconds(5.0);
        let mixed = Diagnostic::SharesByCount(ByCount::MixedGroup);
        assert!(!group.tally.diagnostics.contains(&mixed), "after {ticks} ticks");
        assert_eq!(group.tally.moves, share, "after {ticks} ticks");
    }
}

#[test]
fn a_restart_of_the_store_moves_nothing() {
    for seconds in [3, 20] {
        assert!(
            compare("store restarted", |group, _| group.restart_store_empty_after_seconds(seconds))
                <= 0.0
        );
    }
}

#[test]
fn a_store_restart_just_after_the_load_reports_moves_no_partition() {
    for step in 0..40 {
        let seconds = 56.0 + 0.2 * f64::from(step);
        let mut group = Group::new(vec![1.0; 24]).settle_seconds(&[2, 1], seconds);
        group.restart_store_empty_after_seconds(1);
        group.run_seconds(20.0);
        assert_eq!(group.tally.moves, 0, "after {seconds} s");
    }
}

#[test]
fn a_rolling_update_turns_placement_on_and_off() {
    compare("to the other kind", |group, weight| {
        roll(group, 1 - weight);
        assert!(group.tally.diagnostics.contains(&Diagnostic::SharesByCount(ByCount::MixedGroup)));
        group.run_seconds(5.0);
        assert_eq!(group.summary().is_planned, weight == BY_COUNT);
    });
}

#[test]
fn constant_load_moves_nothing_and_a_group_without_balancing_requests_no_view() {
    let variant = 0;
    let mut by_count = skewed(BY_COUNT, variant);
    by_count.run_seconds(600.0);
    assert_eq!(by_count.tally.view_requests, 0);
    for variant in 0..short_or_full(1, 4) {
        let weight = 1;
        let mut planned = skewed(weight, variant);
        planned.run_seconds(1_800.0);
        assert!(planned.tally.moves == 0 && planned.tally.reads <= 60, "{:?}", planned.tally);
    }
}

#[test]
fn a_hot_spot_is_evened_out_within_five_minutes() {
    for interval in [5, 30] {
        let mut group = Group::new(vec![1.0; 64]);
        group.interval = Duration::from_secs(interval);
        let mut group = group.settle_seconds(&[1; 4], 600.0);
        group.workers[0]
            .owned
            .iter()
            .for_each(|partition| group.loads[usize::from(partition)] = 5.0);
        group.run_seconds(300.0);
        assert!(group.busiest() <= 1.25 * 32.0, "{} at {interval} s", group.busiest());
        assert_eq!(group.summary().moves[0].cause, Cause::Load);
    }
}

#[test]
fn a_partition_that_is_too_hot_is_reported_once() {
    let mut group = Group::new(vec![1.0; 12]).settle_seconds(&[1; 3], 100.0);
    group.loads[7] = 100.0;
    group.run_seconds(600.0);
    let hottest = group.summary().hottest;
    assert_eq!(
        (hottest[0].partition, hottest[0].is_too_hot, hottest[1].is_too_hot),
        (7, true, false)
    );
    let named = Diagnostic::TooHot { partitions: [7].into_iter().collect() };
    assert_eq!(
        group.tally.diagnostics.iter().filter(|diagnostic| **diagnostic == named).count(),
        1
    );
}

#[test]
fn a_drained_worker_gets_its_weighted_share_back_when_it_resumes() {
    let mut group = Group::new(vec![1.0; 60]).settle_seconds(&[2, 2, 1, 1], 100.0);
    assert_eq!(group.counts(), [20, 20, 10, 10]);
    group.workers[0].machine.handle_drain(group.now);
    group.run_seconds(3.0);
    assert_eq!(group.counts(), [0, 30, 15, 15]);
    group.workers[0].machine.handle_resume(group.now);
    group.run_seconds(15.0);
    assert!(group.counts()[0] >= 18, "{:?}", group.counts());
}

#[test]
fn a_resumed_worker_reports_only_the_partitions_that_it_gets() {
    let mut group = Group::new(vec![1.0; 60]).settle_seconds(&[2, 2, 1, 1], 100.0);
    group.workers[0].machine.handle_drain(group.now);
    group.run_seconds(10.0);
    group.tally.diagnostics.clear();
    group.workers[0].machine.handle_resume(group.now);
    group.run_seconds(15.0);
    let assigned = group.tally.diagnostics.iter().filter_map(|diagnostic| match diagnostic {
        Diagnostic::Assigned { partitions, .. } => Some(partitions),
        _ => None,
    });
    assert_eq!(assigned.collect::<Vec<_>>(), [&group.workers[0].owned]);
}

/// As long as no plan has dropped the draining worker, its part of the plan stays valid, so no new
/// plan is written.
#[test]
#[ignore = "long search"]
fn resuming_a_worker_at_any_moment_of_its_drain_keeps_load_balancing_on() {
    let settled = Group::new(vec![1.0; 60]).settle_seconds(&[2, 2, 1, 1], 100.0);
    for drained in [1, 4] {
        for ticks in 0..100 {
            let mut group = settled.clone();
            for worker in &mut group.workers[..drained] {
                worker.machine.handle_drain(group.now);
            }
            group.run_seconds(0.02 * f64::from(ticks));
            for worker in &mut group.workers[..drained] {
                worker.machine.handle_resume(group.now);
            }
            group.run_seconds(20.0);
            group.assert_all_owned();
            let by_count = |event: &Diagnostic| matches!(event, Diagnostic::SharesByCount(_));
            assert!(
                !group.tally.diagnostics.iter().any(by_count) && group.counts()[0] >= 18,
                "{drained} drained for {ticks} ticks: {:?}",
                group.counts()
            );
        }
    }
}

#[test]
fn resuming_a_worker_after_a_long_drain_keeps_load_balancing_on() {
    let mut group = Group::new(vec![1.0; 60]).settle_seconds(&[2, 2, 1, 1], 100.0);
    for _ in 0..3 {
        group.workers[0].machine.handle_drain(group.now);
        group.run_seconds(130.0);
        group.workers[0].machine.handle_resume(group.now);
        group.run_seconds(15.0);
        assert!(group.summary().is_planned && group.counts()[0] >= 18, "{:?}", group.counts());
    }
}

#[test]
fn after_a_cold_start_no_worker_exceeds_twice_its_share() {
    let mut group = Group::new(vec![1.0; 24]).settle_seconds(&[1; 6], 100.0);
    (0..6).for_each(|_| group.stop());
    group.run_seconds(4.0);
    for step in 0..40 {
        if step < 6 {
            group.start(1);
        }
        group.run_seconds(0.4);
        assert!(group.busiest() <= 8.0, "{:?}", group.counts());
    }
    assert_eq!(group.counts(), [4; 6]);
}

#[test]
fn a_large_rolling_update_reads_the_view_rarely() {
    let [by_count, planned] = [BY_COUNT, 1].map(|weight| {
        let mut group = Group::new(vec![1.0; 600]).settle_seconds(&[weight; 120], 30.0);
        for _ in 0..12 {
            (0..10).for_each(|_| group.start(weight));
            group.run_seconds(2.0);
            (0..10).for_each(|_| group.stop());
            group.run_seconds(1.0);
        }
        group.run_seconds(5.0);
        group.tally
    });
    let Tally { reads, moves, view_requests, lost, .. } = planned;
    println!(
        "{reads} reads in {view_requests} view requests, {lost:.3} s lost, {:.3} s by count",
        by_count.lost
    );
    assert!(reads <= 60 && moves == 600, "{moves} moves");
    assert!(lost <= by_count.lost + 0.05);
}

#[test]
fn a_group_one_partition_too_large_for_load_balancing_reports_the_reason() {
    for (extra, reason) in [(0, None), (1, Some(ByCount::TooLarge))] {
        let loads = vec![1.0; MAX_PARTITIONS as usize + extra];
        let summary = Group::new(loads).settle_seconds(&[1; 2], 70.0).summary();
        assert_eq!((summary.is_planned, summary.by_count), (reason.is_none(), reason));
        assert!(summary.workers.iter().all(|worker| (worker.load - 4096.0).abs() < 2.0));
    }
}
