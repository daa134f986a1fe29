//! Cases in which failover would spread a fault, if it were not bounded.

use super::case::{Bottleneck, Case, Event, LASTING, Victim};
use super::{HOUR, MINUTE, simulate};

const START: u64 = Case::SETTLED;

/// Returns a case that ends ten minutes after its last event.
fn briefly(mut case: Case) -> Case {
    case.length = case.events.iter().map(|(time, _)| time + 10 * MINUTE).max().unwrap();
    case
}

/// Breaks the first `count` workers for good.
fn with_broken(mut case: Case, count: usize) -> Case {
    for index in 0..count {
        case = case.then(0, Event::Break { victim: Victim::Nth(index), lasts: LASTING });
    }
    case
}

#[test]
#[ignore = "long search"]
fn recurring_brief_failures_lose_no_more_work_in_the_sixth_hour_than_in_the_first() {
    let length = START + 6 * HOUR;
    let mut case = Case { length, bottleneck: Bottleneck::Capacity(1.25), ..Case::new(3, 24) };
    for index in 0..3 {
        let blip = Event::Break { victim: Victim::Nth(index), lasts: 30 };
        case = case.recurring(15 * MINUTE * index as u64, 45 * MINUTE, length, blip);
    }
    let run = simulate(&case, true);
    let first = run.served(START, START + HOUR);
    let sixth = run.served(length - HOUR, length);
    println!("served {first:.1} % in the first hour, and {sixth:.1} % in the sixth");
    assert!(sixth.round() >= 96.0 && sixth > first - 0.5);
}

#[test]
#[ignore = "long search"]
fn the_first_repaired_worker_of_a_rolling_update_gets_at_most_twice_its_share() {
    let case = with_broken(Case::new(4, 24), 4);
    let case = briefly(case.then(5 * MINUTE, Event::RollingUpdate { warm_up: 0 }));
    let run = simulate(&case, true);
    let most = run.most_owned(START, case.length);
    println!("at most {most} partitions on one worker");
    assert!(most <= 12);
    assert_eq!(run.at(case.length - 1).most_owned, 6);
    assert!(run.served(START + 7 * MINUTE, case.length) > 99.0);
}

#[test]
#[ignore = "long search"]
fn a_worker_that_starts_just_after_a_shared_outage_gets_at_most_twice_its_share() {
    for delay in [0, 5] {
        let case = Case::new(10, 251).then(0, Event::Outage { every: 1, lasts: 10 * MINUTE });
        let case = briefly(case.then(10 * MINUTE + delay, Event::Add(1)));
        let most = simulate(&case, true).most_owned(START, case.length);
        println!("after {delay} s: at most {most} partitions on one worker");
        assert!(most <= 46);
    }
}

#[test]
fn the_last_healthy_worker_does_not_inherit_everything() {
    let case = with_broken(Case::new(4, 24), 2);
    let case = briefly(case.then(5 * MINUTE, Event::Crash(Victim::Nth(3))));
    assert_eq!(simulate(&case, true).most_owned(START, case.length), 16);
}

#[test]
#[ignore = "long search"]
fn a_worker_that_fails_only_under_its_full_share_is_rarely_given_that_share_again() {
    let repair = START + 3 * HOUR;
    let shrink = |limit| Event::Shrink { victim: Victim::Nth(0), limit };
    let case = Case { length: repair + 20 * MINUTE, ..Case::new(4, 64) };
    let case = case.then(0, shrink(10)).then(3 * HOUR, shrink(usize::MAX));
    let run = simulate(&case, true);
    let third_hour = run.during(repair - HOUR, repair);
    let is_relapse = |pair: &&[super::Second]| pair[0].on_victims <= 10 && pair[1].on_victims > 10;
    let relapses = third_hour.windows(2).filter(is_relapse).count();
    let served = run.served(repair - HOUR, repair);
    println!("{relapses} relapses in the third hour, which served {served:.1} %");
    // For comparison, sharing by count would serve 75 %: the victim's quarter of the work would
    // fail all the time.
    assert!((3..=4).contains(&relapses) && served > 98.0);
    assert!(run.at(case.length - 1).on_victims >= 15);
}
