//! Decides whether a group follows a plan, or shares by count.
//!
//! A plan works only if every member follows it. Otherwise two workers would ask for some
//! partitions, and no worker would ask for others. So if any member does not have load balancing
//! turned on, or ignores its part of the plan, the whole group falls back to sharing by count,
//! which gives each member the same number of partitions.
//!
//! A member announces that it follows plans by publishing a weight in its note.

use alloc::collections::BTreeMap;

use crate::partitions::PartitionSet;
use crate::partitions::placement::census::{Census, DecodedWorker};
use crate::partitions::placement::diagnostic::ByCount;
use crate::partitions::placement::header::Mode;
use crate::partitions::placement::periods::{Periods, elapsed};
use crate::partitions::placement::plan::Plan;
use crate::worker_id::WorkerId;

/// How many intervals a member may take to acknowledge a new part of the plan. It acknowledges the
/// part either by owning the part's partitions, or by listing them in its note.
const INTERVALS_TO_FOLLOW: u64 = 3;
/// How long the group shares by count after a member has failed to acknowledge its part in time, in
/// periods (the time between two load reports).
const SUSPENDED_PERIODS: u32 = 10;

/// Returns the group's mode, or `None` to postpone the decision until more notes have arrived.
///
/// Also updates the timers `unannounced`, `suspects` and `suspended_at` in `plan`.
pub(super) fn decide(census: &Census<'_>, plan: &mut Plan) -> Option<Mode> {
    let now = census.view.at.as_micros();
    let periods = Periods::new(census.view.terms);
    plan.unannounced.clear();
    plan.suspects.clear();
    plan.suspended_at.take_if(|since| elapsed(*since, now) >= SUSPENDED_PERIODS * periods.report);
    if census.is_too_large() {
        return Some(Mode::ByCount(ByCount::TooLarge));
    }
    // If the plan is gone, for example after data loss, the members' notes may still list the
    // partitions that it assigned. It is then rebuilt from those.
    let is_rebuilding = plan.shares.is_empty()
        && census.members.iter().any(|member| member.report.planned.is_some());
    // If there has never been a plan, a member that owns partitions but has published no weight
    // must be sharing by count. Once a plan exists, that conclusion no longer holds, because a
    // successor takes over its predecessor's partitions before it has a note or a part.
    let is_first_plan = plan.shares.is_empty() && !is_rebuilding;
    // Give each member without a weight a grace period of half an interval. A worker's note arrives
    // one round trip after the worker has joined, so without the grace period, every new member
    // would briefly make the group share by count.
    for DecodedWorker { view, .. } in
        census.members.iter().filter(|member| member.report.weight.is_none())
    {
        let since = census.plan.unannounced.get(&view.id).copied().unwrap_or(now);
        // A stamp identifies a write, so zero means that no part is stored for the member.
        let took_by_count = is_first_plan && view.part.stamp == 0 && !view.partitions.is_empty();
        // Skip the grace period if the group already shares by count because a member has no
        // weight. Otherwise the group would follow a plan for the length of the grace period, and
        // then fall back again.
        let was_mixed = census.mode == Some(Mode::ByCount(ByCount::MixedGroup));
        if was_mixed || took_by_count || elapsed(since, now) >= periods.interval / 2 {
            plan.unannounced.clear();
            return Some(Mode::ByCount(ByCount::MixedGroup));
        }
        plan.unannounced.insert(view.id, since);
    }
    if census.mode == Some(Mode::Planned) {
        plan.suspects = suspects(census);
    }
    // Give a member that seems to ignore its part one more interval to catch up. A single view is
    // not enough evidence, because the member may only just have become obliged to follow an old
    // part. For example, a worker that resumes after a short drain still has its old part, but owns
    // nothing yet, and its note may still be the one from the drain.
    if plan.suspects.values().any(|since| elapsed(*since, now) >= periods.interval) {
        plan.suspects.clear();
        plan.suspended_at = Some(now);
    }
    if plan.suspended_at.is_some() {
        return Some(Mode::ByCount(ByCount::NoPlan));
    }
    // A lost plan is rebuilt from the partitions that the members list in their notes, so wait
    // until the missing notes have arrived.
    if is_rebuilding && !plan.unannounced.is_empty() {
        return None;
    }
    Some(Mode::Planned)
}

/// Returns the members that are ignoring their part of the plan although they have had enough time
/// to follow it. Each comes with the time at which a planner first noticed this.
fn suspects(census: &Census<'_>) -> BTreeMap<WorkerId, u64> {
    let now = census.view.at.as_micros();
    let time_to_follow = INTERVALS_TO_FOLLOW * census.view.terms.interval_micros();
    let mut suspects = BTreeMap::new();
    for member in &census.members {
        // The stamp of a part is also the time of its write, in microseconds.
        if ignores_part(member) && now.saturating_sub(member.view.part.stamp) > time_to_follow {
            let id = member.view.id;
            suspects.insert(id, census.plan.suspects.get(&id).copied().unwrap_or(now));
        }
    }
    suspects
}

/// Returns whether a worker ignores its part of the plan. That is the case if it keeps renewing its
/// lease, but neither owns exactly the part's partitions, nor has acknowledged them by listing them
/// in its note.
fn ignores_part(DecodedWorker { view, report, part }: &DecodedWorker<'_>) -> bool {
    let set = part.as_ref().map(|part| &part.partitions);
    let differs =
        |set: &PartitionSet| *set != view.partitions && report.planned.as_ref() != Some(set);
    !view.is_silent && set.is_some_and(differs)
}
