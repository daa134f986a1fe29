//! With partitions, a membership change affects only the workers whose partitions move.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use n_and_i::Config;
use n_and_i_core_support::effort::short_or_full;
use n_and_i_sim::{Fault, Faults, Outcome, Plan, Scenario};

use crate::support;

/// Returns the outcomes of some seeds, by pairs and by partitions.
fn run_both(scenario: &Scenario) -> [Vec<Outcome>; 2] {
    [None, Some(256)].map(|partitions| {
        let scenario = scenario.clone().with_partitions(partitions);
        let outcomes = support::costly_seeds(5).map(|seed| {
            let outcome = scenario.run(seed);
            assert_eq!(outcome.violation, None, "{partitions:?}, SEED={seed}");
            outcome
        });
        outcomes.collect()
    })
}

/// Returns the mean of a figure, by pairs and by partitions.
fn means(both: &[Vec<Outcome>; 2], figure: fn(&Outcome) -> Option<f64>) -> [f64; 2] {
    both.each_ref().map(|outcomes| {
        let sum: Option<f64> = outcomes.iter().map(figure).sum();
        let count = f64::from(u32::try_from(outcomes.len()).unwrap());
        sum.expect("every run must have this figure") / count
    })
}

fn planned(workers: usize, plan: Plan, every: f64) -> Scenario {
    let scenario = Scenario::new(workers, Faults::none()).with_plan(plan, every);
    scenario.expect("a good distance").with_intervals(short_or_full(100, 2_000))
}

#[test]
#[ignore = "long run in virtual time"]
fn partitions_stay_mostly_served_in_a_rolling_restart_without_hand_offs() {
    for (workers, mean, least) in [(10, 0.85, 0.7), (30, 0.95, 0.85)] {
        let intervals_apart = 4.0;
        let scenario = planned(workers, Plan::RollingRestart, intervals_apart).with_standby(0.0);
        let both = run_both(&scenario);
        let [pairs, partitions] = means(&both, |outcome| Some(outcome.served_mean));
        assert!((0.45..0.75).contains(&pairs) && partitions >= mean, "{pairs}, {partitions}");
        let [pairs, partitions] = means(&both, |outcome| Some(outcome.served_min));
        assert!(pairs < 0.1 && partitions > least, "{pairs}, {partitions}");
    }
}

#[test]
fn a_join_or_a_leave_loses_less_work_with_partitions_than_with_pairs() {
    for (workers, join, leave) in [(10, 0.13, 0.45), (30, 0.06, 0.2)] {
        let intervals_apart = 10.0;
        let both = run_both(&planned(workers, Plan::JoinAndLeave, intervals_apart));
        let [pairs, partitions] = means(&both, |outcome| outcome.lost_per_join);
        assert!((0.85..1.1).contains(&pairs) && partitions <= join, "{pairs}, {partitions}");
        let [pairs, partitions] = means(&both, |outcome| outcome.lost_per_leave);
        assert!((1.0..1.6).contains(&pairs) && partitions < leave, "{pairs}, {partitions}");
    }
}

#[test]
fn a_lost_answer_pauses_no_work() {
    let faults = Faults::none().with(Fault::LostReply, 0.01);
    // One storm from the first settling to the end.
    let scenario = Scenario::new(10, faults).with_weather(1_000, 14).with_intervals(1_000);
    let [pairs, partitions] = means(&run_both(&scenario), |outcome| Some(outcome.served_mean));
    assert!(pairs > 0.999 && partitions > 0.999, "{pairs}, {partitions}");
}

#[test]
#[ignore = "long search"]
fn partitions_stay_served_in_a_group_too_large_for_pairs_to_settle() {
    let scenario = Scenario::new(3_000, Faults::none()).with_delay(Duration::from_millis(2));
    let scenario = scenario.with_intervals(30);
    let outcome = scenario.clone().with_partitions(256).run(1);
    assert_eq!((outcome.violation, outcome.peaces), (None, 1));
    assert!(outcome.served_min > 0.999_9);
    let outcome = scenario.allow_unsettled().run(1);
    assert!(outcome.unsettled > 0 && outcome.served_mean < 0.9, "{}", outcome.served_mean);
}

/// With real drivers. The full run has more partitions than workers, and fewer.
#[test]
fn a_consumer_gets_no_change_unless_its_partitions_change() {
    let config = Config::new("feed-reader", Duration::from_secs(5)).unwrap();
    let config = config.with_partitions(12).unwrap();
    for plan in [Plan::RollingRestart, Plan::JoinAndLeave] {
        for workers in short_or_full(vec![5], vec![5, 11, 15]) {
            let (told, started) = (Rc::new(Cell::new(0)), Cell::new(0));
            let intervals_apart = 6.0;
            let scenario =
                planned(workers, plan, intervals_apart).with_intervals(short_or_full(400, 600));
            let rehearsal = scenario.rehearse(&config, 1, |mut member| {
                started.set(started.get() + 1);
                let told = Rc::clone(&told);
                async move {
                    let (mut latest, mut latest_lease) = (String::new(), String::new());
                    while let Some(change) = member.peers.next().await {
                        told.set(told.get() + 1);
                        let now = change.to_string();
                        assert_ne!(now, latest);
                        if change.lease().is_some() {
                            assert_ne!(now, latest_lease, "after {latest}");
                            latest_lease.clone_from(&now);
                        }
                        latest = now;
                    }
                }
            });
            assert_eq!(rehearsal.violation, None, "{plan}, {workers}\n{}", rehearsal.trace);
            // That it starts, and mostly once that it owns something.
            assert!(told.get() > 2 * started.get() + 50, "{plan}, {workers}: {told:?}");
        }
    }
}
