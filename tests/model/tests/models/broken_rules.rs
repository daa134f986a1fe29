//! The check can fail: each rule left out by the model is missed, with the fewest faults
//! that show it. With `--nocapture` the shortest path to the damage is printed.

use n_and_i_model::{BrokenRule, Fault, LISTED_TASKS, LeaseModel, Setup, counterexample};

/// The rule is missed with the faults of the setup, though not with fewer, and with the rule
/// kept there is nothing to find.
fn missed(setup: Setup, rule: BrokenRule, property: &'static str) {
    assert_eq!(counterexample(&setup, property), None);
    let broken = setup.breaking(rule);
    if let Some(fewer) = broken.budget.checked_sub(1) {
        let fewer = Setup { budget: fewer, ..broken.clone() };
        assert_eq!(counterexample(&fewer, property), None);
    }
    let path = counterexample(&broken, property).expect("the rule is missed");
    assert!(!path.is_empty());
}

/// No newcomers, so that faults alone are what is counted.
fn with_fault_budget(budget: u8, faults: &[Fault]) -> Setup {
    let setup = Setup::new("broken rule", budget, faults);
    Setup { starts: 0, intervals: 2, aftermath: 1, ..setup }
}

fn with_listed_tasks(setup: Setup) -> Setup {
    Setup { listed_tasks: Some(LISTED_TASKS), ..setup }
}

/// Somebody crashes, and the others are watched until all is owned again.
fn one_crash() -> Setup {
    Setup { aftermath: 2, ..with_fault_budget(1, &[Fault::Crash]) }
}

/// A third worker comes.
fn one_more() -> Setup {
    Setup { running: 2, starts: 1, aftermath: 2, ..with_fault_budget(0, &[]) }
}

#[test]
#[ignore = "exhaustive model"]
fn rule_2_ignoring_the_older_pair_gives_two_owners() {
    for setup in [one_crash(), with_listed_tasks(one_crash())] {
        missed(setup, BrokenRule::ServeNewest, LeaseModel::EXCLUSIVE);
    }
}

#[test]
#[ignore = "exhaustive model"]
fn rule_2_ignoring_the_newer_pair_breaks_exclusivity() {
    missed(one_crash(), BrokenRule::ServePrevious, LeaseModel::EXCLUSIVE);
    missed(with_listed_tasks(one_more()), BrokenRule::ServePrevious, LeaseModel::DRAINED);
}

#[test]
#[ignore = "exhaustive model"]
fn keeping_the_token_of_the_first_lease_breaks_fencing() {
    for setup in [one_crash(), with_listed_tasks(one_crash())] {
        missed(setup, BrokenRule::StaleToken, LeaseModel::FENCED);
    }
}

#[test]
#[ignore = "exhaustive model"]
fn rule_3_using_a_lease_past_its_cap_gives_two_owners() {
    missed(
        with_fault_budget(2, &[Fault::Stall]),
        BrokenRule::StretchedLease,
        LeaseModel::EXCLUSIVE,
    );
}

#[test]
#[ignore = "exhaustive model"]
fn rule_3_timing_a_lease_from_the_reply_gives_two_owners() {
    let mut setup = with_fault_budget(3, &[Fault::LateRequest, Fault::LateReply, Fault::Stall]);
    (setup.gaps, setup.delays) = (vec![0.45, 0.02, 0.2], vec![120, 290, 410]);
    missed(setup, BrokenRule::ReplyAnchor, LeaseModel::EXCLUSIVE);
}

#[test]
#[ignore = "exhaustive model"]
fn rule_5_ignoring_the_lease_deadline_gives_two_owners() {
    missed(
        with_fault_budget(2, &[Fault::Stall]),
        BrokenRule::IgnoreLeaseEnd,
        LeaseModel::EXCLUSIVE,
    );
}

#[test]
#[ignore = "exhaustive model"]
fn rule_7_counting_a_repeated_registration_twice_pauses_a_worker() {
    let setup = Setup { delays: vec![50], ..with_fault_budget(1, &[Fault::Reset]) };
    missed(setup, BrokenRule::BlindRepeat, LeaseModel::UNINTERRUPTED);
}

#[test]
#[ignore = "exhaustive model"]
fn rule_7_reusing_an_index_after_its_counter_was_replaced_gives_two_owners() {
    let setup = Setup { aftermath: 3, ..one_more() };
    missed(setup, BrokenRule::StaleReceipt, LeaseModel::EXCLUSIVE);
}

#[test]
#[ignore = "exhaustive model"]
fn rule_8_keeping_the_stamp_of_a_recreated_counter_gives_two_owners() {
    missed(
        with_fault_budget(2, &[Fault::LoseOpen]),
        BrokenRule::ConstantStamp,
        LeaseModel::EXCLUSIVE,
    );
}

#[test]
#[ignore = "exhaustive model"]
fn rule_8_keeping_the_server_identity_in_a_failover_gives_two_owners() {
    missed(with_fault_budget(2, &[Fault::RollBack]), BrokenRule::SameServer, LeaseModel::EXCLUSIVE);
}

#[test]
#[ignore = "exhaustive model"]
fn working_past_the_drain_deadline_overlaps_the_next_owner() {
    let mut setup = with_fault_budget(1, &[Fault::Stall, Fault::Leave]);
    // The first turn is little more than the gap from the start of the interval.
    (setup.gaps, setup.delays) = (vec![0.3; 3], vec![100, 200]);
    let longer = Setup { aftermath: 2, ..setup.clone() };
    for setup in [setup, with_listed_tasks(longer)] {
        missed(setup, BrokenRule::LongDrain, LeaseModel::DRAINED);
    }
}

#[test]
#[ignore = "exhaustive model"]
fn draining_until_the_deadline_of_the_new_lease_overlaps_the_next_owner() {
    missed(with_listed_tasks(one_more()), BrokenRule::NewDrain, LeaseModel::DRAINED);
}

#[test]
#[ignore = "exhaustive model"]
fn waking_with_a_stale_time_leaves_the_machine_without_a_future_deadline() {
    missed(with_fault_budget(0, &[]), BrokenRule::StaleReading, LeaseModel::AWAKE);
}

/// A worker leaves, and another one stands by to take its place.
fn one_hand_off() -> Setup {
    let setup = Setup {
        running: 2,
        standby: 1_000,
        starts_every: 250,
        ..with_fault_budget(1, &[Fault::HandOver])
    };
    Setup { starts: 1, aftermath: 2, ..setup }
}

#[test]
#[ignore = "exhaustive model"]
fn handing_off_before_the_drain_ends_overlaps_the_successor() {
    missed(one_hand_off(), BrokenRule::UndrainedPlace, LeaseModel::DRAINED);
}

/// A worker joins, and then another one stands by. A worker that leaves may just have got its
/// lease.
#[test]
#[ignore = "exhaustive model"]
fn hiding_the_predecessors_grant_interval_from_a_successor_breaks_fencing() {
    let setup = Setup { running: 1, starts: 2, intervals: 5, starts_every: 500, ..one_hand_off() };
    missed(setup, BrokenRule::UnknownStage, LeaseModel::FENCED);
}
