//! Which parked futures return to their sets, and when.

use super::*;
use crate::run::fair_set::order::{AfterTurn, TurnEnd};

/// Parks the only future of a new set, and returns that set's order.
fn park(backlog: &BacklogQueue, is_urgent: bool) -> SharedOrder {
    let shared = SharedOrder::default();
    let key = shared.lock().order.insert(is_urgent);
    assert!(begin_turn(&shared));
    let AfterTurn::Parked(ticket) = shared.lock().order.end_turn(key, TurnEnd::Backlog) else {
        panic!("a future with a backlog is not parked");
    };
    backlog.push(shared.clone(), ticket);
    shared
}

/// Returns whether the set's future was waiting for a turn.
fn begin_turn(shared: &SharedOrder) -> bool {
    shared.lock().order.begin_turn().is_some()
}

#[test]
fn while_no_backlog_has_a_turn_futures_are_admitted_up_to_the_limit() {
    let backlog = BacklogQueue::default();
    let sets: Vec<_> = (0..=MAX_ADMITTED).map(|_| park(&backlog, false)).collect();
    for _ in &sets {
        backlog.admit_next(Instant::ORIGIN);
    }
    let (last, admitted) = sets.split_last().unwrap();
    assert!(admitted.iter().all(begin_turn));
    assert!(!begin_turn(last));

    backlog.admit_next(Instant::ORIGIN);
    assert!(begin_turn(last));
}

#[test]
fn a_future_that_was_just_parked_waits_for_the_admitted_one_unless_it_is_urgent_and_quick() {
    for (is_urgent, turn, is_queued) in
        [(true, SHORT_TURN / 2, true), (true, SHORT_TURN, false), (false, SHORT_TURN / 2, false)]
    {
        let backlog = BacklogQueue::default();
        park(&backlog, false);
        backlog.admit_next(Instant::ORIGIN);
        let set = park(&backlog, is_urgent);
        backlog.admit_next(Instant::ORIGIN.saturating_add(turn));
        assert_eq!(begin_turn(&set), is_queued, "urgent: {is_urgent}, turn: {turn:?}");
    }
}
