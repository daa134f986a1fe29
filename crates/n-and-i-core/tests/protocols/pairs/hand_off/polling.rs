//! When a standby or a refused worker polls again, and when it registers.

use std::time::Duration;

use n_and_i_core::{Failure, News};

use super::{NO_PLACE, REFUSAL, poll_after, poll_at_deadline, question, registers, standby_from};
use crate::pairs::support::at;

#[test]
fn a_standby_polls_half_as_often_in_a_group_of_more_than_100() {
    for (members, micros) in [(100, 62_500), (101, 125_000)] {
        let (mut worker, attempt) = standby_from(2_500);
        let news = News::NoPlace { counts: Some([members; 2]), is_for_others: false };
        worker.answer_at(2_500, attempt, news);
        let next_poll = at(2_500).saturating_add(Duration::from_micros(micros));
        assert_eq!(worker.machine.poll_timeout(), Some(next_poll), "{members}");
    }
}

#[test]
fn after_its_period_a_standby_joins_at_the_second_answer_without_a_departure() {
    let (mut worker, attempt) = standby_from(2_500);
    worker.answer_at(2_500, attempt, News::Announced { is_awaited: false });
    // The standby period ends at 4,000.
    for (now, joins) in [(4_100, false), (4_200, true)] {
        worker.wake(at(now));
        let attempt = question(&mut worker).expect("another question");
        worker.answer_at(now, attempt, NO_PLACE);
        assert_eq!(registers(&mut worker), joins, "{now}");
    }
}

#[test]
fn a_refused_worker_joins_at_once_if_a_group_with_its_own_interval_has_formed() {
    let (mut worker, _) = standby_from(0);
    let poll = poll_after(&mut worker, REFUSAL).expect("it polls");
    worker.answer_at(200, poll, NO_PLACE);
    assert!(registers(&mut worker));
}

#[test]
fn a_refused_worker_retries_an_unanswered_poll_instead_of_registering() {
    let (mut worker, _) = standby_from(0);
    for failure in [REFUSAL, Failure::Unknown, Failure::Repeatable] {
        assert!(poll_after(&mut worker, failure).is_some(), "{failure:?}");
    }
    worker.wake(worker.machine.poll_timeout().expect("the poll times out"));
    assert!(!registers(&mut worker));
    assert!(poll_at_deadline(&mut worker).is_some());
}
