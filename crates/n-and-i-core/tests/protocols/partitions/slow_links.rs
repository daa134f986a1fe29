//! Links that are slow instead of dead (rule 18).

use std::time::Duration;

use n_and_i_core_support::world::{INTERVAL, Link, Random, World, seeds};

const PARTITIONS: u32 = 12;
const STEP: Duration = Duration::from_millis(100);

fn group(seed: u64, detects_data_loss: bool) -> World {
    let mut world: World = World::calm(seed, PARTITIONS);
    world.is_sure = detects_data_loss;
    world.drains_at_once = true;
    (0..3).for_each(|_| world.start());
    world.run(INTERVAL * 10);
    world.assert_settled();
    world
}

/// Returns a steady link whose answers take this many hundredths of an interval.
fn answers_take(percent: u32) -> Link {
    Link { answer: INTERVAL * percent / 100, ..Link::default() }
}

fn set_all_links(world: &mut World, link: Link) {
    world.workers().into_iter().for_each(|worker| world.set_link(worker, link));
}

/// Runs the group, and returns the share of all partitions that had an owner on average.
fn share_served(world: &mut World, intervals: u32) -> f64 {
    let steps = intervals * 50;
    let mut served = 0;
    for _ in 0..steps {
        world.run(STEP);
        served += world.owned().iter().sum::<u32>();
    }
    f64::from(served) / f64::from(steps * PARTITIONS)
}

#[track_caller]
fn assert_all_stay_served(world: &mut World, case: &str) {
    let share = share_served(world, 10);
    assert!(share >= 1.0, "{case}: {share} served, {:?} at the end", world.owned());
}

#[test]
fn a_worker_whose_answers_come_too_late_leaves_its_partitions_to_the_others() {
    for detects_data_loss in [true, false] {
        for percent in [51, 60, 100, 400] {
            let mut world = group(1, detects_data_loss);
            world.set_link(1, answers_take(percent));
            world.run(INTERVAL * 6);
            assert_eq!(world.owned(), [0, 6, 6], "answers take {percent} %");
            assert_all_stay_served(&mut world, "while the link is slow");

            world.set_link(1, Link::default());
            world.run(INTERVAL * 3);
            assert_eq!(world.owned(), [4, 4, 4], "after answers took {percent} %");
        }
    }
}

#[test]
fn a_drained_worker_whose_answers_come_too_late_still_loses_its_partitions() {
    let mut world = group(1, true);
    world.set_link(1, answers_take(60));
    world.run(INTERVAL * 2);
    world.drain(1);
    world.run(INTERVAL * 4);
    assert_eq!(world.owned(), [0, 6, 6]);
}

#[test]
fn a_slow_survivor_takes_over_from_crashed_workers() {
    for (detects_data_loss, slowest) in [(true, 49), (false, 37)] {
        for percent in (10..=slowest).step_by(3) {
            let mut world = group(1, detects_data_loss);
            world.set_link(1, answers_take(percent));
            world.crash(2);
            world.crash(3);
            world.run(INTERVAL * 6);
            assert_all_stay_served(&mut world, &format!("answers take {percent} %"));
        }
    }
}

#[test]
fn every_partition_is_served_while_one_worker_has_a_usable_link() {
    for seed in seeds(40) {
        let mut random = Random(seed);
        let mut world = group(seed, true);
        let mut round_trips = Vec::new();
        for worker in 1..=3 {
            let is_usable = worker == 1 || random.one_in(3);
            let percent = if is_usable { 10 + random.below(39) } else { 52 + random.below(350) };
            let round_trip = INTERVAL * u32::try_from(percent).unwrap() / 100;
            let request = round_trip * random.pick(&[0, 1, 2]) / 2;
            let answer = round_trip.saturating_sub(request);
            world.set_link(worker, Link { request, answer, ..Link::default() });
            round_trips.push(round_trip);
        }
        world.run(INTERVAL * 16);
        assert_all_stay_served(&mut world, &format!("seed {seed}, {round_trips:?}"));
    }
}

/// Returns the share that is served while some workers' round trips scatter around the timeout.
fn share_served_around_the_timeout(slow_workers: usize, percent: u32) -> f64 {
    let mut world = group(1, true);
    for worker in 1..=slow_workers {
        world.set_link(worker, Link { jitter: INTERVAL / 10, ..answers_take(percent) });
    }
    share_served(&mut world, 300)
}

#[test]
fn one_link_with_latency_near_the_timeout_costs_the_group_little_work() {
    for percent in 41..=49 {
        let share = share_served_around_the_timeout(1, percent);
        assert!(share > 0.9, "{share} served at {percent} % and more");
    }
}

#[test]
fn a_group_whose_answers_are_all_slow_and_sometimes_late_keeps_working() {
    let share = share_served_around_the_timeout(3, 41);
    assert!(share > 0.9, "{share} served");
}

#[test]
fn one_slow_link_with_occasional_fast_answers_costs_the_group_little_work() {
    for (percent, jitter) in [(0, 150), (0, 400), (20, 100)] {
        let mut world = group(1, true);
        world.set_link(1, Link { jitter: INTERVAL * jitter / 100, ..answers_take(percent) });
        let share = share_served(&mut world, 300);
        assert!(share > 0.95, "{share} served at {percent} % and up to {jitter} % more");
    }
}

#[test]
fn a_worker_on_a_slow_link_takes_over_from_many_whose_answers_come_too_late() {
    for percent in [30, 48] {
        let mut world = group(1, true);
        (0..9).for_each(|_| world.start());
        world.run(INTERVAL * 10);
        world.set_link(1, answers_take(percent));
        (2..=12).for_each(|worker| world.set_link(worker, answers_take(60)));
        world.run(INTERVAL * 18);
        assert_all_stay_served(&mut world, &format!("answers take {percent} %"));
    }
}

#[test]
fn work_resumes_at_once_after_all_answers_were_late() {
    // The longer spells outlast the time after which an idle table expires.
    for intervals in [4, 9, 30] {
        let mut world = group(1, true);
        world.moved = 0;
        set_all_links(&mut world, answers_take(60));
        world.run(INTERVAL * intervals);
        set_all_links(&mut world, Link::default());
        world.run(INTERVAL * 3 / 4);
        assert_all_stay_served(&mut world, &format!("after {intervals} intervals"));
        assert_eq!(world.moved, 0, "after {intervals} intervals");
    }
}

#[test]
fn no_partition_moves_after_a_store_outage_even_if_all_links_are_slow() {
    for percent in [0, 20, 40, 48] {
        let mut world = group(1, true);
        world.moved = 0;
        world.go_away(INTERVAL * 3);
        set_all_links(&mut world, answers_take(percent));
        world.run(INTERVAL * 7);
        assert_eq!((world.owned(), world.moved), (vec![4; 3], 0), "answers take {percent} %");
    }
}

/// A worker cannot tell whether the others have better links, so it holds back even if none has.
#[test]
fn partitions_stay_mostly_served_with_one_flaky_link_and_partly_if_all_are_flaky() {
    let scattered = Link { jitter: INTERVAL * 14 / 10, ..Link::default() };
    let lossy = Link { lost_percent: 70, ..Link::default() };
    for link in [scattered, lossy] {
        let mut world = group(1, true);
        world.set_link(1, link);
        let share = share_served(&mut world, 300);
        assert!(share > 0.95, "{share} served if one has {link:?}");

        set_all_links(&mut world, link);
        let share = share_served(&mut world, 300);
        assert!(share > 0.1, "{share} served if all have {link:?}");
    }
}
