//! Keeps a slow worker from looking idle.
//!
//! A slow worker gets less done, so it records less load, and balancing would give it more work. A
//! true fall in demand looks different: it affects single partitions, or all workers. So if nearly
//! all loads of one worker fall below their baselines, the worker is in a *slowdown*. It then gets
//! no more than its fair count.
//!
//! A *ratio* is a partition's load divided by its baseline. A member's *trend* is the range, from
//! `low` to `high`, that holds most of its partitions' ratios. The *floor* is the ratio that the
//! group's best member still reaches on most of its partitions, and at most one.
//!
//! In their first three hours, baselines are the mean of all loads so far, and so adapt faster.
//! That would soon hide a slowdown. So a slow member's baselines follow at that pace only the fall
//! that all members share. Likewise, the baselines of a member whose loads have risen beyond the
//! group's follow at that pace only the rise that all share. While any slowdown is reported to
//! operators, no slow member's baselines follow the shared fall at that pace.

mod trend;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::draft::Draft;
use crate::placement::baselines::{Baselines, Slowdown};
use crate::placement::census::Census;
use crate::placement::diagnostic::Cause;
use crate::placement::load::Load;
use crate::placement::periods::{Periods, elapsed};
use crate::placement::report::Unit;
use crate::worker_id::WorkerId;
use trend::{Trend, Trends};

/// A slowdown begins when the top of a member's trend falls below this fraction of the floor.
const BEGINS: f64 = 0.85;
/// A slowdown ends above this fraction of the floor. The gap to [`BEGINS`] keeps it from ending and
/// beginning by noise.
const ENDS: f64 = 0.95;
/// Operators are told of a slowdown below this fraction of a typical other member's ratio. A milder
/// one limits the worker's partitions all the same.
const IS_REPORTED: f64 = 0.7;
/// Replaces [`IS_REPORTED`] if loads are time spent. Those fall on a faster machine too, but only a
/// hang takes them below this fraction. Likewise, a partition with less than this fraction of its
/// baseline counts as having no work.
const IS_HUNG: f64 = 0.05;
/// Within this many periods, the smoothed loads of a hung worker decay below [`IS_HUNG`]. A worker
/// whose time spent is still higher by then has become faster.
const PERIODS_TO_HANG: u32 = 12;
/// For how many periods a slowdown must last before partitions move away or operators are told.
/// Workers report at different times, so a fall everywhere looks like a slowdown for a period.
const CONFIRMING_PERIODS: u32 = 3;
/// A partition is *hot*, and among the first to leave a slow member, if its baseline exceeds this
/// fraction of that member's fair share of all baselines.
const HOT: f64 = 0.125;
/// The time constant of the baselines. It is long enough to notice a decline of 1 % a minute.
const MEMORY: Duration = Duration::from_secs(3 * 3_600);

/// Updates the baselines and the slowdowns. In the `draft` of the next plan, closes a slow member
/// to further partitions once it has its share by count. Also makes the partitions of all slow
/// members count with the loads that they would have on a healthy member.
pub(super) fn detect(census: &Census<'_>, baselines: &mut Baselines, draft: &mut Draft) {
    let now = census.view.at.as_micros();
    // The loads are only numbers of tasks, which do not fall when a worker is slow.
    if census.unit != Unit::Recorded {
        *baselines = Baselines::default();
        return;
    }
    // There are no baselines yet, or the stored list is damaged.
    if baselines.rates.len() != draft.partitions.len() {
        let rates = alloc::vec![0.0; draft.partitions.len()];
        *baselines = Baselines { rates, started_at: now, updated_at: now, slowdowns: [].into() };
    }
    let trends = Trends::new(census.members.len(), &draft.partitions, &baselines.rates);
    baselines.slowdowns = slowdowns(census, baselines, &trends);
    adopt_speedups(census, baselines, draft, &trends);
    let earlier = baselines.rates.clone();
    update(census, baselines, draft, &trends);

    let counts = draft.counts();
    let is_slow = |member| is_slow(census, &baselines.slowdowns, member);
    for member in (0..census.members.len()).filter(|member| is_slow(*member)) {
        // A member below its share by count stays open. Perhaps only the demand for its partitions
        // has ended. Other partitions then run at full speed on it, which ends the slowdown.
        draft.workers[member].is_closed |= counts[member] >= draft.fair_count(member);
    }
    for (partition, rate) in draft.partitions.iter_mut().zip(earlier) {
        let expected = f64::from(rate) * trends.floor;
        if partition.owner.is_some_and(is_slow) && expected > partition.load.rate() {
            partition.load = Load::steady(expected);
        }
    }
}

/// Returns the slowdowns that begin or continue with this plan.
fn slowdowns(
    census: &Census<'_>,
    baselines: &Baselines,
    trends: &Trends,
) -> BTreeMap<WorkerId, Slowdown> {
    let now = census.view.at.as_micros();
    // A baseline outlasts its load by hours, so it does not show that there is work to do now. The
    // partition's latest load, which the previous plan has, does.
    let was_busy = |partition: u16| {
        let baseline = baselines.rates.get(usize::from(partition)).copied().unwrap_or(0.0);
        let latest = census.plan.loads.get(&partition).map_or(0.0, |load| load.rate());
        baseline > 0.0 && latest > IS_HUNG * f64::from(baseline)
    };
    let all = census.members.iter().zip(&trends.members).enumerate();
    let slow = all.filter_map(|(index, (member, trend))| {
        let known = baselines.slowdowns.get(&member.view.id).copied();
        let new = Slowdown { since: now, seen_at: now, is_reported: false };
        // A member that has never recorded a load still reports numbers of tasks. It may be idle,
        // or hung from its start. One partition that was busy until it came to this member is
        // evidence enough of a hang. `shed` may take that partition away again, so only the
        // member's first load ends the slowdown.
        let has_never_recorded =
            member.report.unit != Unit::Recorded && !member.report.loads.is_empty();
        let ongoing = Slowdown { seen_at: now, ..known.unwrap_or(new) };
        // A trend `is_significant` if it rests on enough busy partitions to begin a slowdown, and
        // `is_certain` if on enough to tell an operator. A member without baselines has no trend.
        let Some(Trend { high, is_significant, is_certain, .. }) = *trend else {
            return (has_never_recorded && known.is_some()).then_some((member.view.id, ongoing));
        };
        let mut slowdown = match known {
            Some(_) if has_never_recorded => ongoing,
            None if has_never_recorded && member.view.partitions.iter().any(was_busy) => new,
            Some(_) if high < ENDS * trends.floor => ongoing,
            // The loads are back, but their smoothed values are still rising, and would make the
            // worker look less busy than it is. So a confirmed slowdown goes on for a few more
            // periods.
            Some(known)
                if is_lasting(census, known)
                    && elapsed(known.seen_at, now) < confirmation(census) =>
            {
                known
            }
            None if is_significant && high < BEGINS * trends.floor => new,
            _ => return None,
        };
        let depth = if member.report.is_time { IS_HUNG } else { IS_REPORTED };
        slowdown.is_reported |= is_certain
            && is_lasting(census, slowdown)
            && high < depth * trends.typical_except(index);
        Some((member.view.id, slowdown))
    });
    slow.collect()
}

/// Ends the slowdown of each member that has in fact become faster, and makes its loads the
/// baselines. Such a member records time spent, has not been reported as hung, and after
/// [`PERIODS_TO_HANG`] its loads are still too high for a hang.
#[expect(clippy::cast_possible_truncation, reason = "a load is an `f32`")]
fn adopt_speedups(census: &Census<'_>, baselines: &mut Baselines, draft: &Draft, trends: &Trends) {
    let patience = PERIODS_TO_HANG * Periods::new(census.view.terms).report;
    for (index, (member, trend)) in census.members.iter().zip(&trends.members).enumerate() {
        let slowdown = baselines.slowdowns.get(&member.view.id);
        if member.report.is_time
            && slowdown.is_some_and(|slowdown| {
                !slowdown.is_reported && elapsed(slowdown.since, slowdown.seen_at) >= patience
            })
            && trend.is_some_and(|trend| trend.high >= IS_HUNG * trends.floor)
        {
            baselines.slowdowns.remove(&member.view.id);
            let all = baselines.rates.iter_mut().zip(&draft.partitions);
            for (baseline, partition) in all.filter(|(_, entry)| entry.owner == Some(index)) {
                *baseline = partition.load.rate() as f32;
            }
        }
    }
}

/// Returns whether the member with this index is in a slowdown, even an unconfirmed one.
fn is_slow(census: &Census<'_>, slowdowns: &BTreeMap<WorkerId, Slowdown>, member: usize) -> bool {
    census.members.get(member).is_some_and(|member| slowdowns.contains_key(&member.view.id))
}

/// Returns whether the slowdown is *confirmed*: the loads have been low for longer than staggered
/// reports can explain.
fn is_lasting(census: &Census<'_>, slowdown: Slowdown) -> bool {
    elapsed(slowdown.since, slowdown.seen_at) >= confirmation(census)
}

/// Returns the length of [`CONFIRMING_PERIODS`] in this group.
fn confirmation(census: &Census<'_>) -> Duration {
    CONFIRMING_PERIODS * Periods::new(census.view.terms).report
}

/// Moves each baseline towards its partition's load, about once per period.
#[expect(clippy::cast_possible_truncation, reason = "a load is an `f32`")]
fn update(census: &Census<'_>, baselines: &mut Baselines, draft: &Draft, trends: &Trends) {
    let now = census.view.at.as_micros();
    let step = elapsed(baselines.updated_at, now);
    if step < Periods::new(census.view.terms).report {
        return;
    }
    baselines.updated_at = now;
    let age = elapsed(baselines.started_at, now).min(MEMORY);
    // A gain is the fraction of the way to its load that a baseline moves in this step.
    let young_gain = step.div_duration_f64(age.max(step));
    let mature_gain = step.div_duration_f64(MEMORY.max(step));
    // A reported slowdown is too deep for staggered reports to explain, and the baselines from
    // before it are its only evidence. If they caught up with a dip in demand, the slow worker
    // would exceed them once demand returns, and so look healthy.
    let has_reported_slowdown = baselines.slowdowns.values().any(|slowdown| slowdown.is_reported);
    let common_fall = if has_reported_slowdown { 1.0 } else { trends.common_fall };
    for (baseline, partition) in baselines.rates.iter_mut().zip(&draft.partitions) {
        let trend = partition.owner.and_then(|owner| *trends.members.get(owner)?);
        // Whether nearly all loads of the owner have risen clearly more than the group's. This
        // mirrors the test for a slowdown: `ceiling` is the lowest `high` in the group, and at
        // least one.
        let has_risen = trend.is_some_and(|trend| BEGINS * trend.low > trends.ceiling);
        let is_slow =
            partition.owner.is_some_and(|owner| is_slow(census, &baselines.slowdowns, owner));
        // While baselines are young, they average over their age, and so are the mean of all loads
        // so far. That must not apply if all loads of a worker have changed together. After a fall,
        // the baselines would soon hide the slowdown. After a brief rise, as with a cold cache, the
        // return to normal would look like one.
        //
        // Such a worker's baselines must still keep up with a change that the whole group shares.
        // Otherwise they drift away from the others, and a worker looks slow for hours only because
        // it was the first to report a fall in demand.
        let (gain, common_ratio) = if is_slow {
            (mature_gain, common_fall)
        } else if has_risen {
            (mature_gain, trends.common_rise)
        } else {
            (young_gain, 1.0)
        };
        let before = f64::from(*baseline);
        let load = partition.load.rate();
        if before <= 0.0 {
            *baseline = load as f32;
        } else if partition.load.is_known() {
            let catch_up = (young_gain - gain) * (common_ratio * before - before);
            *baseline = (before + gain * (load - before) + catch_up) as f32;
        }
    }
}

/// Moves the partitions that a member has beyond its share by count to healthy members, once its
/// slowdown is confirmed.
///
/// Hot partitions go first, and then those with the lowest baselines, which may never have run at
/// full speed. The partitions with higher baselines stay, because their fall is the evidence of the
/// slowdown.
pub(super) fn shed(census: &Census<'_>, baselines: &Baselines, draft: &mut Draft) {
    let slowdown = |member: usize| baselines.slowdowns.get(&census.members[member].view.id);
    let (slow, mut targets): (Vec<_>, Vec<_>) =
        (0..census.members.len()).partition(|member| slowdown(*member).is_some());
    targets.retain(|member| !draft.workers[*member].is_closed);
    for member in slow {
        if !slowdown(member).is_some_and(|slowdown| is_lasting(census, *slowdown)) {
            continue;
        }
        let excess = draft.counts()[member].saturating_sub(draft.fair_count(member));
        let entries = (0..=u16::MAX).zip(&draft.partitions);
        let movable = entries.filter(|(_, entry)| entry.owner == Some(member) && !entry.is_pinned);
        let mut surplus: Vec<_> = movable.map(|(partition, _)| partition).collect();
        let total: f64 = baselines.rates.iter().copied().map(f64::from).sum();
        let hot = HOT * draft.fair_share(member) * total;
        surplus.sort_by_key(|partition| {
            let baseline = baselines.rates[usize::from(*partition)];
            (f64::from(baseline) <= hot, baseline.to_bits())
        });
        surplus.truncate(excess);
        for (partition, to) in draft.distribute(&surplus, &targets) {
            draft.relocate(partition, to, Cause::Load);
        }
    }
}
