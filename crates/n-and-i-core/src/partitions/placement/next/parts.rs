//! Derives the workers' parts from a plan.
//!
//! Whenever a part is written, its worker has to read it again. So the planner writes only the
//! parts that have changed.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::partitions::PartitionSet;
use crate::partitions::placement::census::Census;
use crate::partitions::placement::diagnostic::Cause;
use crate::partitions::placement::fields::MAX_LOADS;
use crate::partitions::placement::header::Mode;
use crate::partitions::placement::part::Part;
use crate::partitions::placement::plan::{Move, Plan};
use crate::worker_id::WorkerId;

/// Returns the encoded parts that need to be written: those that differ from the stored part, or
/// whose stored part is damaged. If the group has not been following a plan until now, it returns
/// all parts.
///
/// `moves` are the moves of this plan. `too_hot` has the partitions whose load exceeds 1.1 times
/// every worker's fair share.
pub(super) fn changed(
    census: &Census<'_>,
    plan: &Plan,
    moves: &[Move],
    too_hot: &[usize],
) -> Vec<(WorkerId, String)> {
    let too_hot: PartitionSet =
        too_hot.iter().filter_map(|index| u16::try_from(*index).ok()).collect();
    let sets: BTreeMap<_, _> =
        plan.shares.iter().map(|share| (share.worker, &share.partitions)).collect();
    // A part lists only these two causes. A move that it does not list is assumed to be due to a
    // change of membership.
    let causes = [Cause::Load, Cause::Failure].map(|cause| {
        let affected = moves.iter().filter(|change| change.cause == cause);
        (cause, affected.map(|change| change.partition).collect::<PartitionSet>())
    });
    let parts = census.members.iter().filter_map(|member| {
        let set = *sets.get(&member.view.id)?;
        let too_hot = too_hot.intersection(set);
        let is_slow = plan.baselines.is_slow(member.view.id);
        let is_current = |stored: &Part| {
            stored.partitions == *set && stored.too_hot == too_hot && stored.is_slow == is_slow
        };
        if census.mode == Some(Mode::Planned) && member.part.as_ref().is_some_and(is_current) {
            return None;
        }
        // Include two details for each partition that the worker does not own yet: its load so far,
        // from which the worker continues the moving average, and the cause of the move, which the
        // worker logs. A part has room for the details of only `MAX_LOADS` partitions.
        let arriving = set.difference(&member.view.partitions);
        let arriving = arriving.lowest(u32::try_from(MAX_LOADS).unwrap_or(u32::MAX));
        let loads = arriving
            .iter()
            .filter_map(|partition| Some((partition, *plan.loads.get(&partition)?)))
            .collect();
        let causes =
            causes.iter().map(|(cause, affected)| (*cause, affected.intersection(&arriving)));
        let causes = causes.filter(|(_, affected)| !affected.is_empty()).collect();
        let part =
            Part { partitions: set.clone(), too_hot, is_slow, causes, unit: plan.unit, loads };
        Some((member.view.id, part.encode()))
    });
    parts.collect()
}
