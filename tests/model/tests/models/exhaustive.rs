//! Every state of small groups with a few faults, which share by pairs. `MODEL=large` walks through
//! larger ones, which wants `--release`. With `--nocapture` the numbers of states are printed.

use n_and_i_model::{Fault, LISTED_TASKS, Setup, check};

/// Whether the larger setups were asked for.
fn is_large() -> bool {
    std::env::var("MODEL").is_ok_and(|size| size == "large")
}

/// Checks the setup without and with [listed tasks](Setup::listed_tasks). Fewer states than
/// `min_states` would mean that something is not tried any more.
fn check_at_least(min_states: usize, setup: &Setup) {
    assert!(check(setup.clone()) >= min_states);
    assert!(check(Setup { listed_tasks: Some(LISTED_TASKS), ..setup.clone() }) >= min_states);
}

/// Checks workers that send no idempotency key, and then workers that do. Those have fewer states,
/// because a repeat makes up for a lost message.
fn check_min_states_without_and_with_keys(without_keys: usize, with_keys: usize, setup: &Setup) {
    check_at_least(without_keys, &Setup { without_key: setup.gaps.len(), ..setup.clone() });
    assert!(check(setup.clone()) >= with_keys);
}

#[test]
#[ignore = "exhaustive model"]
fn a_stable_group_is_safe_under_any_two_faults() {
    let mut setup = Setup::new("settled, any two faults", 2, &Fault::ALL);
    if is_large() {
        let without_keys = 5_800_000;
        let with_keys = 640_000;
        return check_min_states_without_and_with_keys(without_keys, with_keys, &setup);
    }
    (setup.starts_every, setup.delays) = (200, vec![200, 450, 1_250]);
    setup.steps = vec![-1_000, -50, 50, 300];
    (setup.intervals, setup.aftermath) = (2, 3);
    let without_keys = 695_000;
    let with_keys = 640_000;
    check_min_states_without_and_with_keys(without_keys, with_keys, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn a_join_is_safe_under_any_fault() {
    let mut setup = Setup::new("newcomer, any fault", 1, &Fault::ALL);
    setup.running = 2;
    setup.starts_every = 200;
    if is_large() {
        (setup.name, setup.budget) = ("newcomer, any two faults", 2);
        (setup.delays, setup.steps) = (vec![300, 1_000, 1_250], vec![-300, 50, 300]);
        (setup.intervals, setup.aftermath) = (2, 3);
    }
    let without_keys = 195_000;
    let with_keys = 175_000;
    check_min_states_without_and_with_keys(without_keys, with_keys, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn a_join_that_changes_every_assignment_is_safe_under_two_faults() {
    let faults = [Fault::Stall, Fault::Crash, Fault::LateReply];
    let mut setup = Setup::new("newcomer, two faults meanwhile", 2, &faults);
    (setup.running, setup.starts_every, setup.intervals) = (2, 500, 4);
    setup.delays = vec![450, 1_250];
    if is_large() {
        setup.starts_every = 250;
        setup.delays = vec![300, 450, 1_000, 1_250];
        setup.faults.extend([Fault::LostReply, Fault::LoseOpen, Fault::Leave]);
    }
    check_at_least(590_000, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn workers_that_start_a_new_group_together_never_own_the_same_task() {
    let mut setup = Setup::new("from nothing", 0, &[]);
    (setup.running, setup.starts, setup.starts_every) = (0, 3, 100);
    (setup.intervals, setup.aftermath) = (3, 3);
    if is_large() {
        (setup.name, setup.budget) = ("from nothing, any fault", 1);
        (setup.faults, setup.starts_every) = (Fault::ALL.to_vec(), 250);
        setup.delays = vec![300, 1_000, 1_250];
    }
    check_at_least(280_000, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn every_task_is_owned_again_after_joins_leaves_and_crashes() {
    let mut setup = Setup::new("come and go", 2, &[Fault::Crash, Fault::Leave]);
    (setup.starts_every, setup.aftermath) = (200, 5);
    if is_large() {
        (setup.starts, setup.starts_every) = (2, 100);
    }
    check_at_least(26_000, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn workers_with_different_gaps_are_safe_under_slow_messages() {
    let faults = [Fault::LateReply, Fault::LateRequest, Fault::Stall];
    let mut setup = Setup::new("different gaps, three delays", 3, &faults);
    (setup.gaps, setup.starts) = (vec![0.45, 0.02, 0.2], 0);
    setup.delays = vec![50, 350];
    if is_large() {
        setup.delays = vec![50, 200, 350, 1_100];
    } else {
        setup.intervals = 2;
    }
    check_at_least(270_000, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn a_group_is_safe_if_the_server_loses_data_three_times() {
    let faults = [Fault::LoseOpen, Fault::LoseClosed, Fault::LoseGuard, Fault::RollBack];
    let mut setup = Setup::new("three losses of data", 3, &faults);
    if is_large() {
        setup.name = "three losses of data or repeated requests";
        setup.faults.push(Fault::Duplicate);
    } else {
        setup.intervals = 2;
    }
    check_at_least(120_000, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn a_group_is_safe_if_the_server_clock_steps_twice() {
    let mut setup = Setup::new("two steps of the clock", 2, &[Fault::ClockStep]);
    setup.starts_every = 100;
    setup.steps = vec![-2_000, -1_000, -300, -50, -40, 40, 50, 300, 1_000, 2_000];
    if is_large() {
        (setup.name, setup.budget) = ("three steps, crashes and late replies", 3);
        setup.faults = vec![Fault::ClockStep, Fault::Crash, Fault::LateReply];
        (setup.steps, setup.delays) = (vec![-300, -50, 50, 300], vec![450, 1_250]);
        (setup.intervals, setup.aftermath) = (2, 3);
    }
    check_at_least(140_000, &setup);
}

#[test]
#[ignore = "exhaustive model"]
fn two_workers_never_own_the_same_task_under_any_two_faults() {
    let mut setup = Setup::new("two workers, any three faults", 3, &Fault::ALL);
    (setup.gaps, setup.running) = (vec![0.2; 2], 2);
    (setup.intervals, setup.aftermath) = (2, 3);
    (setup.delays, setup.steps) = (vec![300, 1_000, 1_250], vec![-300, 50, 300]);
    if !is_large() {
        (setup.name, setup.budget) = ("two workers, any two faults", 2);
    }
    let without_keys = 430_000;
    let with_keys = 370_000;
    check_min_states_without_and_with_keys(without_keys, with_keys, &setup);
}

/// One of two workers is to leave, and a third stands by to take its place.
#[test]
#[ignore = "exhaustive model"]
fn a_hand_off_is_safe_under_any_other_fault() {
    let faults: Vec<_> = Fault::ALL.into_iter().chain([Fault::HandOver]).collect();
    let mut setup = Setup::new("hand-off, any other fault", 2, &faults);
    (setup.running, setup.standby, setup.starts_every) = (2, 1_000, 500);
    (setup.delays, setup.steps) = (vec![1_250], vec![-300, 300]);
    (setup.intervals, setup.aftermath) = (1, 2);
    if is_large() {
        (setup.delays, setup.steps) = (vec![300, 1_250], vec![-300, 50, 300]);
        setup.intervals = 2;
    }
    check_at_least(750_000, &setup);
}

/// The delays let a first copy arrive after its repeat, before or after the next worker's turn.
#[test]
#[ignore = "exhaustive model"]
fn three_connection_resets_pause_no_worker() {
    let mut setup = Setup::new("three resets", 3, &[Fault::Reset]);
    (setup.starts, setup.intervals) = (0, 2);
    setup.delays = vec![10, 150];
    assert!(check(setup) >= 7_000);
}

/// The first worker sends no idempotency key. The delays also carry a first copy into the next
/// interval.
#[test]
#[ignore = "exhaustive model"]
fn repeated_registrations_are_safe_under_data_loss_and_clock_steps() {
    let faults =
        [Fault::Reset, Fault::LoseOpen, Fault::LoseGuard, Fault::RollBack, Fault::ClockStep];
    let mut setup = Setup::new("repeats, a worker without a key, server faults", 3, &faults);
    (setup.without_key, setup.starts, setup.intervals) = (1, 0, 1);
    (setup.delays, setup.steps) = (vec![250, 750], vec![-300, 300]);
    setup.lost_writes = 2;
    if is_large() {
        (setup.budget, setup.intervals) = (4, 2);
    }
    assert!(check(setup) >= 100_000);
}
