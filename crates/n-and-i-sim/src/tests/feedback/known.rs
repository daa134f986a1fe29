//! Hand-written cases in which a plausible balancing rule would turn a fault into an outage. Each
//! demands a minimum of served work, on top of the checks of the generated cases.

use super::case::{Bottleneck, Case, Event, LASTING, Style, Unit, Victim};
use super::checks::Comparison;
use super::{HOUR, MINUTE, Run};

const START: u64 = Case::SETTLED;

/// Runs the case by count and by load, and applies the usual checks. Also expects balancing to
/// serve `at_least` percent in the first hour after the group has settled.
#[track_caller]
fn expect_percent_served(case: Case, at_least: f64) -> Comparison {
    let comparison = Comparison::of(case);
    let [count, load] = [&comparison.by_count, &comparison.by_load].map(first_hour);
    let moves = comparison.by_load.moves(START, START + HOUR);
    println!("served {load:.1} % with {moves} moves, and {count:.1} % by count");
    assert_eq!(comparison.check(), Ok(()), "{}", comparison.describe());
    assert!(load >= at_least, "{}", comparison.describe());
    comparison
}

fn first_hour(run: &Run) -> f64 {
    run.served(START, START + HOUR)
}

const fn broken(victim: Victim, lasts: u64) -> Event {
    Event::Break { victim, lasts }
}

const fn slowed(speed: f64, ramp: u64) -> Event {
    Event::Slow { victim: Victim::Busiest, speed, ramp, lasts: LASTING }
}

#[test]
#[ignore = "long search"]
fn a_singleton_stays_served_if_its_owner_fails_briefly_and_the_other_worker_is_broken() {
    for (lasts, least) in [(5, 99.7), (40, 98.0)] {
        let case = Case::new(2, 1).then(0, broken(Victim::Other(0), LASTING));
        expect_percent_served(case.then(1, broken(Victim::Busiest, lasts)), least);
    }
}

#[test]
#[ignore = "long search"]
fn added_workers_relieve_overloaded_ones() {
    let case = Case { limit: 100, ..Case::new(3, 251) }.then(0, Event::Crash(Victim::Busiest));
    expect_percent_served(case.then(5 * MINUTE, Event::Add(4)), 88.0);
}

#[test]
#[ignore = "long search"]
fn workers_with_a_partition_limit_stay_within_it_and_keep_serving_after_crashes() {
    let case = Case { limit: 9, knows_limit: true, noise: 0.5, ..Case::new(4, 24) };
    let case = case.then(0, Event::Crash(Victim::Busiest)).then(5, Event::Crash(Victim::Busiest));
    let comparison = expect_percent_served(case.then(30 * MINUTE, Event::Add(2)), 86.0);
    for run in [&comparison.by_count, &comparison.by_load] {
        assert!(run.0.iter().all(|second| second.most_owned <= 9));
        assert!(run.served(START + MINUTE, START + 30 * MINUTE) > 70.0);
        assert!(run.served(START + 31 * MINUTE, START + HOUR) > 99.9);
    }
}

#[test]
#[ignore = "long search"]
fn a_broken_worker_does_not_overload_the_others() {
    let case = Case { limit: 100, length: 3 * HOUR, ..Case::new(3, 251) };
    expect_percent_served(case.then(0, broken(Victim::Busiest, HOUR)), 66.0);
}

#[test]
#[ignore = "long search"]
fn a_rolling_update_with_a_slow_start_moves_each_partition_once() {
    for fails_after in [0, 1] {
        let case = Case { fails_after, ..Case::new(10, 251) };
        let run =
            expect_percent_served(case.then(0, Event::RollingUpdate { warm_up: 8 }), 99.5).by_load;
        assert_eq!(run.moves(START, START + HOUR), 251);
        assert!(run.during(START, START + HOUR).iter().all(|second| second.most_owned <= 26));
    }
}

#[test]
#[ignore = "long search"]
fn a_slow_or_hung_worker_gets_no_more_work() {
    for bottleneck in [Bottleneck::Latency, Bottleneck::Capacity(1.0)] {
        for (speed, least) in [(0.1, 76.0), (0.0, 74.0)] {
            let case = Case { bottleneck, ..Case::new(4, 251) }.then(0, slowed(speed, 0));
            let run = expect_percent_served(case, least).by_load;
            assert!(run.during(0, START).iter().all(|second| second.slow == 0));
            assert!(run.during(START, START + 6 * MINUTE).iter().any(|second| second.slow == 1));
        }
    }
}

#[test]
#[ignore = "long search"]
fn a_worker_that_slows_down_gradually_gets_no_more_work() {
    let run =
        expect_percent_served(Case::new(4, 251).then(0, slowed(0.1, 90 * MINUTE)), 91.0).by_load;
    assert!(run.at(START + 100 * MINUTE).on_victims <= 63);
}

#[test]
#[ignore = "long search"]
fn a_worker_that_was_always_slow_keeps_only_its_share() {
    for (first_speed, least) in [(0.1, 76.0), (0.0, 74.0)] {
        expect_percent_served(Case { first_speed, ..Case::new(4, 251) }, least);
    }
}

#[test]
#[ignore = "long search"]
fn reporting_load_as_time_spent_moves_work_off_a_slow_worker_until_it_recovers() {
    let event = Event::Slow { victim: Victim::Busiest, speed: 0.1, ramp: 0, lasts: HOUR };
    let unit = Unit::TimeSpent;
    let bottleneck = Bottleneck::Capacity(1.5);
    let case = Case { unit, bottleneck, length: 3 * HOUR, ..Case::new(4, 251) };
    let run = expect_percent_served(case.then(0, event), 90.0).by_load;
    assert!(run.during(0, 3 * HOUR).iter().all(|second| second.slow == 0));
    assert!(run.at(START + HOUR + 30 * MINUTE).on_victims >= 50);
}

#[test]
#[ignore = "long search"]
fn a_failing_task_loader_stops_no_running_task() {
    for event in [Event::LoaderDown { lasts: HOUR }, Event::BadRow(7)] {
        for seed in 1..=3 {
            let case =
                Case { seed, style: Style::RunTasks, length: START + HOUR, ..Case::new(4, 251) };
            assert_eq!(
                expect_percent_served(case.then(0, event), 99.9).by_load.moves(START, START + HOUR),
                0
            );
        }
    }
}

#[test]
#[ignore = "long search"]
fn a_singleton_leaves_a_broken_worker_even_if_each_failure_takes_over_a_minute() {
    let case = Case { fails_after: 70, ..Case::new(2, 1) };
    expect_percent_served(case.then(0, broken(Victim::Busiest, LASTING)), 90.0);
}

#[test]
#[ignore = "long search"]
fn work_leaves_a_broken_worker_within_a_minute_and_returns() {
    let run =
        expect_percent_served(Case::new(4, 251).then(0, broken(Victim::Busiest, 90)), 99.0).by_load;
    assert_eq!(run.at(START + MINUTE).on_victims, 0);
    assert!(run.at(START + 6 * MINUTE).on_victims >= 58);
}

#[test]
#[ignore = "long search"]
fn at_least_half_of_the_work_is_served_while_one_partition_keeps_crashing_its_owner() {
    for workers in [2, 4] {
        let case = Case { style: Style::Program, length: 4 * HOUR, ..Case::new(workers, 251) };
        expect_percent_served(case.then(0, Event::BadInput(0)), 50.0);
    }
}
