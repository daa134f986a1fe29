//! Decides whether a group follows a plan, or shares by count.
//!
//! A plan works only if every member follows it. Otherwise some partitions would be wanted by two
//! workers, and others by none. So the whole group falls back on sharing by count if a member does
//! not follow plans, or ignores its part. A member announces that it follows plans by publishing a
//! weight in its note.

use alloc::collections::BTreeMap;

use crate::partitions::PartitionSet;
use crate::placement::census::{Census, DecodedWorker};
use crate::placement::diagnostic::ByCount;
use crate::placement::header::Mode;
use crate::placement::periods::{Periods, elapsed};
use crate::placement::plan::Plan;
use crate::worker_id::WorkerId;

/// How many intervals a member has to acknowledge a new part, by owning its partitions or by
/// listing them in its note.
const INTERVALS_TO_FOLLOW: u64 = 3;
/// For how many periods of load reports the group shares by count after a member has failed to
/// acknowledge its part in time.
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
    // The plan is gone, as after data loss, but notes still list the partitions that it assigned.
    let is_rebuilding = plan.shares.is_empty()
        && census.members.iter().any(|member| member.report.planned.is_some());
    // Before the first plan, a member that owns partitions without having published a weight must
    // have taken them by count. Later that proves nothing: a successor takes its predecessor's
    // partitions before it has a note or a part.
    let is_first_plan = plan.shares.is_empty() && !is_rebuilding;
    // A note arrives a round trip after its worker has joined. Without a grace period, here half an
    // interval, every new member would make the group share by count for a moment.
    for DecodedWorker { view, .. } in
        census.members.iter().filter(|member| member.report.weight.is_none())
    {
        let since = census.plan.unannounced.get(&view.id).copied().unwrap_or(now);
        // A stamp identifies a write, so zero means that no part is stored for the member.
        let took_by_count = is_first_plan && view.part.stamp == 0 && !view.partitions.is_empty();
        // A group that already shares by count for this reason grants no grace period. Otherwise it
        // would follow a plan for that long, and then fall back again.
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
    // One view proves nothing, because a part can be older than its member's duty to follow it. A
    // worker that resumes after a short drain keeps its old part, but owns nothing yet, and its
    // note may date from the drain. So a suspect gets another interval to catch up.
    if plan.suspects.values().any(|since| elapsed(*since, now) >= periods.interval) {
        plan.suspects.clear();
        plan.suspended_at = Some(now);
    }
    if plan.suspended_at.is_some() {
        return Some(Mode::ByCount(ByCount::NoPlan));
    }
    // A lost plan is rebuilt from the sets in the notes, so wait for the missing notes.
    if is_rebuilding && !plan.unannounced.is_empty() {
        return None;
    }
    Some(Mode::Planned)
}

/// Returns the members that ignore a part which is no longer new, each with the time at which a
/// planner first saw that.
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

/// Returns whether a worker renews its lease, but neither owns its part nor has acknowledged it by
/// repeating the set in its note.
fn ignores_part(DecodedWorker { view, report, part }: &DecodedWorker<'_>) -> bool {
    let set = part.as_ref().map(|part| &part.partitions);
    let differs =
        |set: &PartitionSet| *set != view.partitions && report.planned.as_ref() != Some(set);
    !view.is_silent && set.is_some_and(differs)
}
