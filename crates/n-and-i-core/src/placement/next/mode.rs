//! Decides whether a group follows a plan or shares by count.

use crate::partitions::PartitionSet;
use crate::placement::census::{Census, Worker};
use crate::placement::diagnostic::ByCount;
use crate::placement::header::Mode;
use crate::placement::periods::{Periods, elapsed};
use crate::placement::plan::Plan;

/// Updates the plan's grace periods. Returns `None` to postpone the decision.
pub(super) fn decide(census: &Census<'_>, plan: &mut Plan) -> Option<Mode> {
    let (now, periods) = (census.view.at.as_micros(), Periods::new(census.view.terms));
    plan.unannounced.clear();
    plan.suspended_at.take_if(|since| elapsed(*since, now) >= 10 * periods.report);
    if census.is_too_large() {
        return Some(Mode::ByCount(ByCount::TooLarge));
    }
    let is_rebuilding =
        plan.shares.is_empty() && census.members.iter().any(|it| it.report.planned.is_some());
    // Under a plan, owning partitions proves nothing: a successor takes its share before it has a note or a part.
    let is_first_plan = plan.shares.is_empty() && !is_rebuilding;
    // A note arrives a round trip after its worker, so a missing one gets a grace period.
    for Worker { view, .. } in census.members.iter().filter(|it| it.report.weight.is_none()) {
        let since = census.plan.unannounced.get(&view.id).copied().unwrap_or(now);
        let took_by_count = is_first_plan && view.part.stamp == 0 && !view.partitions.is_empty();
        let was_mixed = census.mode == Some(Mode::ByCount(ByCount::MixedGroup));
        if was_mixed || took_by_count || elapsed(since, now) >= periods.interval / 2 {
            plan.unannounced.clear();
            return Some(Mode::ByCount(ByCount::MixedGroup));
        }
        plan.unannounced.insert(view.id, since);
    }
    let is_stuck = |it: &Worker<'_>| {
        ignores_part(it) && now.saturating_sub(it.view.part.stamp) > 3 * census.view.terms.micros()
    };
    if census.mode == Some(Mode::Planned) && census.members.iter().any(is_stuck) {
        plan.suspended_at = Some(now);
    }
    if plan.suspended_at.is_some() {
        return Some(Mode::ByCount(ByCount::NoPlan));
    }
    (!is_rebuilding || plan.unannounced.is_empty()).then_some(Mode::Planned)
}

/// Returns whether a worker renews its lease, but neither owns its part nor has acknowledged it.
fn ignores_part(Worker { view, report, part }: &Worker<'_>) -> bool {
    let set = part.as_ref().map(|part| &part.partitions);
    let differs =
        |set: &PartitionSet| *set != view.partitions && report.planned.as_ref() != Some(set);
    !view.is_silent && set.is_some_and(differs)
}
