//! Chooses which of a worker's equally heavy partitions move.
//!
//! When partitions are equally heavy, the planner's search moves those with neighbouring numbers.
//! While loads are unknown or zero, all partitions are equally heavy, so a new worker would get a
//! contiguous range of them.
//!
//! That is a problem for an application with only a few tasks, such as the rows of a small table.
//! Consecutive ids map to consecutive partitions, so all of its tasks would end up on one worker.
//! This step therefore replaces the chosen partitions with evenly spaced ones.

use alloc::vec::Vec;

use super::assignment::WorkingAssignment;
use crate::partitions::spread::{self, MAX_SPREAD_PARTITIONS};

/// Replaces the partitions that move by evenly spaced ones of the same owner and cost. Every
/// worker's load and the number of moves stay the same.
///
/// It updates only the assignment's `owners` and `reasons`, so it must be the planner's last step.
pub(super) fn spread_moves(assignment: &mut WorkingAssignment<'_>) {
    let partitions = assignment.partitions;
    let costs = assignment.costs;
    // With very many partitions, keep the contiguous ranges. Redis parses a set of partitions one
    // range at a time, and blocks while it does so, which makes a scattered set expensive.
    if partitions.len() > MAX_SPREAD_PARTITIONS as usize {
        return;
    }
    let movable = assignment.bins.iter().flat_map(|bin| bin.movable.iter().copied());
    let mut interchangeable: Vec<_> = movable
        .filter(|&index| partitions[index].avoid.is_empty())
        .filter_map(|index| Some((assignment.current_owner(index)?, costs[index].to_bits(), index)))
        .collect();
    interchangeable.sort_unstable();
    // Each chunk has one owner and one cost. A chunk of one partition leaves no choice.
    for equals in interchangeable.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
        if let [(owner, ..), _, ..] = equals {
            spread_among(assignment, *owner, equals.iter().map(|&(.., index)| index).collect());
        }
    }
}

/// Reselects which of the partitions in `equals` move. They must all belong to `owner` and be
/// equally heavy. Each receiver gets as many of them as before, but they are now evenly spaced.
fn spread_among(assignment: &mut WorkingAssignment<'_>, owner: usize, mut equals: Vec<usize>) {
    let mut moves = Vec::new();
    for &index in &equals {
        if assignment.owners[index] != owner {
            moves.push((assignment.owners[index], assignment.reasons[index]));
            assignment.owners[index] = owner;
        }
    }
    moves.sort_by_key(|&(receiver, _)| receiver);
    for received in moves.chunk_by(|a, b| a.0 == b.0) {
        // Offset the pattern by the lowest partition number, `equals[0]`, so that different owners
        // do not give up neighbouring partitions. Go through the positions in reverse, so that
        // removing one does not invalidate the rest.
        let positions = spread::positions(equals.len(), received.len(), equals[0]).rev();
        for (at, &(receiver, reason)) in positions.zip(received) {
            let index = equals.remove(at);
            assignment.owners[index] = receiver;
            assignment.reasons[index] = reason;
        }
    }
}
