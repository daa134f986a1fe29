//! The search on a server that hides data loss.
//!
//! `tests/redis/tests/servers/scripts.rs` checks that the store answers there as the Lua does.

use super::rollbacks::{Rollback, undone_eviction, undone_step};
use super::rules::Rules;
use super::{assert_caught, assert_no_overlap};

#[test]
fn no_task_has_two_owners_if_failovers_lose_writes_unnoticed() {
    for rollback in Rollback::ALL {
        assert_no_overlap(|gap, genes| rollback.case(gap, genes));
    }
}

#[test]
fn no_task_has_two_owners_if_a_rollback_meets_evictions_changing_ids_and_foreign_workers() {
    for rollback in Rollback::ALL {
        assert_no_overlap(|gap, genes| rollback.troubled_case(gap, genes));
    }
}

#[test]
fn no_task_has_two_owners_if_a_rollback_undoes_an_eviction() {
    assert_no_overlap(undone_eviction);
}

#[test]
fn no_task_has_two_owners_if_a_rollback_follows_a_step_back() {
    assert_no_overlap(undone_step);
}

#[test]
fn one_stamp_for_all_indices_gives_two_owners() {
    assert_caught(Rules::WithoutIndexStamps, |gap, genes| {
        Rollback::OfRegistration.case(gap, genes)
    });
}

#[test]
fn pairs_from_unequal_counts_give_two_owners() {
    assert_caught(Rules::WithoutEqualCounts, |gap, genes| Rollback::OverBoundary.case(gap, genes));
}

#[test]
fn inheriting_a_lease_gives_two_owners() {
    assert_caught(Rules::WithWholePlaces, |gap, genes| Rollback::OfHandOff.case(gap, genes));
}

#[test]
fn pairs_after_an_eviction_give_two_owners() {
    assert_caught(Rules::WithPairsAfterEviction, undone_eviction);
}

#[test]
fn pairs_in_a_reopened_interval_give_two_owners() {
    assert_caught(Rules::WithPairsAfterReopening, undone_step);
}
