//! Cases that the solver of `tests/proof` has found against weaker timing rules, replayed on whole
//! groups. Their faults must meet so exactly that the search does not find them.

use super::case::ServerFault::{Failover, Flush, Slew, Step, StopReplication};
use super::case::{Case, NEVER, Outage, Plan, ServerFault, Slow, turn};
use super::group;
use super::rules::Rules;

const GAP: f64 = 0.15;
/// The most drift that the protocol tolerates at that gap.
const DRIFT: f64 = GAP / 10.0;

impl Plan {
    fn cut_off_at(self, time: f64) -> Self {
        Self { outage: (time, NEVER), outage_kind: Outage::RequestsTimeOut, ..self }
    }

    fn frozen(self, from: f64, until: f64) -> Self {
        Self { outage: (from, until), outage_kind: Outage::ProcessFreezes, ..self }
    }

    /// Delays the reply to the first request after the time `from`.
    fn with_slow_reply(self, from: f64, inward: f64) -> Self {
        Self { slow: vec![Slow { from, count: 1, outward: 0.0, inward }], ..self }
    }
}

/// Returns workers that start at their turns in the interval `from`, and are cut off at `until`.
fn members(count: u8, gap: f64, from: f64, until: f64) -> Vec<Plan> {
    let member = |index| Plan::starting_at(from + turn(index, count, gap), gap).cut_off_at(until);
    (0..count).map(member).collect()
}

/// Returns workers that only raise the count of one interval.
fn visitors(count: usize, starts: f64, gap: f64) -> Vec<Plan> {
    vec![Plan::starting_at(starts, gap).cut_off_at(starts + 0.05); count]
}

fn assert_exclusive(workers: Vec<Plan>, faults: &[(f64, ServerFault)]) {
    let case = Case { workers, faults: faults.to_vec(), jitter: 0, ends: 116.0 };
    let claims = group::run(&case, Rules::All, false);
    assert_eq!(claims.overlap(), None);
    assert!(claims.has_owner_at(case.ends), "work has not resumed");
}

/// The first member registers in interval 110. The clock then steps back into 109, and only a
/// newcomer still reaches the server. Returns the workers, the step's time, and the step.
fn step_back(count: u8, gap: f64, newcomer_gap: f64) -> (Vec<Plan>, f64, ServerFault) {
    let phase = turn(0, count, gap) + 0.002;
    let step_at = 110.0 + phase;
    let mut workers = members(count, gap, 100.0, step_at);
    // Its only earlier reply is so slow that it hides the step.
    let newcomer = Plan::starting_at(107.97, newcomer_gap).with_slow_reply(0.0, phase);
    workers.push(newcomer.frozen(108.6, step_at + 0.001));
    (workers, step_at, Step(-phase - 0.002))
}

#[test]
fn a_step_back_that_one_slow_reply_hides_gives_no_task_two_owners() {
    for count in [3, 5, 7, 11, 31] {
        let (workers, step_at, step) = step_back(count, GAP, GAP);
        assert_exclusive(workers, &[(step_at, step)]);
    }
}

#[test]
fn a_step_back_that_a_wider_gap_hides_gives_no_task_two_owners() {
    let (mut workers, step_at, step) = step_back(31, 0.05, 0.3);
    workers.last_mut().unwrap().slow.clear();
    assert_exclusive(workers, &[(step_at, step)]);
}

#[test]
fn a_failover_to_an_empty_server_that_is_behind_gives_no_task_two_owners() {
    for (gap, newcomer_gap) in [(GAP, GAP), (0.3, 0.05)] {
        let (mut workers, step_at, step) = step_back(11, gap, newcomer_gap);
        // Other workers start on that server too, so the newcomer's two pairs are equal.
        workers.extend(vec![Plan::starting_at(step_at + 0.002, newcomer_gap); 6]);
        assert_exclusive(workers, &[(step_at, step), (step_at, Flush)]);
    }
}

/// The longest leap that [`fast_newcomer`] takes for harmless, unless it allows for its own drift.
const HIDDEN_LEAP: f64 = 0.134;

/// Returns a worker with a fast clock, whose slow first request is counted last in interval 108. It
/// then freezes until the step.
fn fast_newcomer(step_at: f64) -> Plan {
    let speed = 1.0 + DRIFT;
    let slow = Slow { from: 0.0, count: 1, outward: 0.2, inward: 0.0 };
    let starts = step_at - 1.699 / speed - slow.outward;
    let plan = Plan::starting_at(starts, GAP).frozen(109.0, step_at + 0.000_1);
    Plan { speed, slow: vec![slow], ..plan }
}

#[test]
fn a_leap_after_which_the_server_runs_faster_gives_no_task_two_owners() {
    let step_at = 110.0 + turn(116, 199, GAP) + 0.001;
    let mut workers = members(199, GAP, 104.0, step_at);
    workers.push(fast_newcomer(step_at));
    assert_exclusive(workers, &[(step_at, Step(HIDDEN_LEAP)), (step_at, Slew(DRIFT))]);
}

#[test]
fn two_leaps_that_drift_hides_give_no_task_two_owners() {
    let step_at = 110.0 + turn(28, 60, GAP) + 0.08;
    let mut workers = members(61, GAP, 102.0, step_at);
    workers.push(fast_newcomer(step_at));
    assert_exclusive(workers, &[(step_at, Step(HIDDEN_LEAP)), (step_at + 0.2, Step(0.045))]);
}

/// The first of 30 members hands off in interval 111. The last is cut off after 110, and newcomers
/// change the count.
fn hand_off_in_a_rebalance() -> Vec<Plan> {
    let mut workers = members(30, GAP, 100.0, NEVER);
    workers[0].leaves = 111.38;
    workers[29].outage = (111.0, NEVER);
    workers.push(Plan { is_standby: true, ..Plan::starting_at(111.395, GAP) });
    workers.extend([110.97, 111.6].map(|starts| Plan::starting_at(starts, GAP)));
    workers
}

/// Each leap is just within the tolerance of the check that follows it.
#[test]
fn five_small_leaps_around_a_hand_off_give_no_task_two_owners() {
    let leaps = [111.0, 111.25, 111.385, 111.39, 111.42].map(|time| (time, Step(0.037)));
    assert_exclusive(hand_off_in_a_rebalance(), &leaps);
}

#[test]
fn two_leaps_around_a_hand_off_on_a_slow_link_give_no_task_two_owners() {
    let mut workers = hand_off_in_a_rebalance();
    // Each member's round trips are slow up to interval 110.
    let slow = Slow { from: 0.0, count: 11, outward: 0.074, inward: 0.0 };
    for member in &mut workers[..29] {
        member.slow.push(slow);
    }
    workers[29].starts = 100.91;
    workers[29].slow.push(Slow { outward: 0.0, inward: 0.074, ..slow });
    workers.extend([111.61, 111.62].map(|starts| Plan::starting_at(starts, GAP)));
    assert_exclusive(workers, &[(111.0, Step(0.111)), (111.39, Step(0.074))]);
}

#[test]
fn opposite_steps_over_three_intervals_apart_give_no_task_two_owners() {
    let leap_at = 109.76 + turn(0, 11, GAP) + 0.002;
    let mut workers = members(11, GAP, 106.76, leap_at);
    let rival = Plan::starting_at(106.55, GAP).with_slow_reply(0.0, 0.95);
    workers.push(rival.frozen(107.6, leap_at + 0.001));
    assert_exclusive(workers, &[(106.56, Step(-1.76)), (106.56, Flush), (leap_at, Step(0.81))]);
}

/// The last member renews while the clock is behind, so its previous registration must limit its
/// drain deadline too.
#[test]
fn a_step_back_and_a_leap_two_intervals_later_give_no_task_two_owners() {
    let mut workers = members(31, GAP, 100.0, 110.0);
    workers[30] = workers[30].clone().frozen(110.5, 110.97);
    workers.extend(visitors(30, 110.000_5, GAP));
    workers.push(Plan::starting_at(110.001, GAP).with_slow_reply(0.0, 0.15).frozen(111.9, 112.1));
    assert_exclusive(workers, &[(110.002, Step(-0.6)), (112.095, Step(0.49))]);
}

/// The primary's clock leaps from interval 109 into 110. The replica's clock is correct.
#[test]
fn a_leap_and_a_failover_to_a_stale_replica_give_no_task_two_owners() {
    let mut workers = members(11, GAP, 100.0, 109.0);
    workers[0].outage = (NEVER, NEVER);
    workers.extend(visitors(12, 109.1, GAP));
    workers.extend((0..5).map(|index| Plan::starting_at(109.2 + f64::from(index) / 1e3, GAP)));
    let faults = [
        (109.19, Step(1.44)),
        (109.21, StopReplication),
        (110.81, Failover(109.21)),
        (110.81, Step(-1.44)),
    ];
    assert_exclusive(workers, &faults);
}

/// The lone owner's reply in interval 109 is so slow that its index lasts until the failover. So its
/// late reply must give no lease, or the rival's slow reply must not count towards its wait.
#[test]
fn a_step_back_and_a_failover_to_a_stale_replica_give_no_task_two_owners() {
    let owner = Plan::starting_at(100.5, 0.45).with_slow_reply(109.0, 0.44).frozen(110.9, 111.38);
    let rival = Plan::starting_at(110.003, 0.3).with_slow_reply(111.0, 0.27);
    let mut workers = vec![owner, rival];
    workers.extend(visitors(1, 110.000_5, 0.3));
    workers.extend(visitors(10, 110.004, 0.3));
    let faults = [(110.001, StopReplication), (110.002, Step(-1.01)), (111.37, Failover(110.001))];
    assert_exclusive(workers, &faults);
}
