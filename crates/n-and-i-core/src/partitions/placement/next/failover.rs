//! Moves failing work to healthy workers, without letting a fault spread.
//!
//! An error alone does not show whether the machine, the input or a shared dependency is at fault.
//! The only way to find out is to move the work. So each move is a *trial*, which is undone if the
//! work fails on the other worker too:
//!
//! 1. A worker that reports failures ([`evidence`]) becomes a suspect.
//! 2. Its failing partitions are moved to other workers in growing batches ([`evacuation`]). Each
//!    batch is a [`trial`].
//! 3. If the partitions run there, the suspect was at fault, and is put on [`probation`]. It then
//!    gets only a few test partitions, called *probes*, until those succeed.
//!
//! Any of these conclusions can be wrong, or can soon become outdated. Instead of a special rule
//! for each possible mistake, two general bounds limit the damage:
//!
//! - Moving failing work away from a suspect fills no other worker beyond twice its fair count, the
//!   number of partitions that it would have by weight alone ([`Draft::bounded_rooms`]).
//! - A worker on probation waits at most 16 minutes for a probe, and once it has recovered, its
//!   past failures no longer count.
//!
//! These rules run whenever a worker computes the next plan. They edit its [`Draft`] before the
//! load is balanced. Any worker may compute the next plan, so all state is in the stored
//! [`Incidents`].
//!
//! In these modules, a trial's *target* is the worker to which it moves a partition, and a *miss*
//! is a trial whose work fails on the target too. A variable named `member` is a worker's index
//! among the group's members.

mod evacuation;
mod evidence;
mod probation;
mod trial;

use core::time::Duration;

use super::draft::Draft;
use crate::partitions::placement::census::Census;
use crate::partitions::placement::incidents::Incidents;
use crate::partitions::placement::periods::{Periods, elapsed};
use evidence::Evidence;

/// The state of failover while one plan is computed. In its methods, `member` is an index into
/// `census.members`.
struct Failover<'a> {
    census: &'a Census<'a>,
    evidence: Evidence,
    incidents: &'a mut Incidents,
    draft: &'a mut Draft,
    /// The time of the census, in microseconds on the registry's clock.
    now: u64,
    periods: Periods,
    /// Whether the next plan should come sooner than usual, because a trial has just begun or a
    /// timer is about to end.
    is_pending: bool,
}

/// Updates the incidents, and applies them to the draft of the next plan. Returns whether the next
/// plan should come soon.
pub(super) fn apply(census: &Census<'_>, incidents: &mut Incidents, draft: &mut Draft) -> bool {
    let mut failover = Failover {
        census,
        evidence: Evidence::new(census, draft),
        incidents,
        draft,
        now: census.view.at.as_micros(),
        periods: Periods::new(census.view.terms),
        is_pending: false,
    };
    failover.forget_departed();
    failover.track_suspects();
    failover.judge_trials();
    failover.lift_harmful_probations();
    failover.close_probationers();
    failover.start_evacuations();
    failover.start_probes();
    failover.restrict_balancing();
    failover.is_pending
}

impl Failover<'_> {
    /// Drops the records of workers that are no longer members. This must run first, because the
    /// later steps assume that every record belongs to a current member.
    fn forget_departed(&mut self) {
        let Incidents { suspects, trials, probations, .. } = &mut *self.incidents;
        let members = &self.evidence.indices;
        suspects.retain(|id, _| members.contains_key(id));
        trials.retain(|id, _| members.contains_key(id));
        probations.retain(|id, _| members.contains_key(id));
    }

    /// Returns whether most of the member's work fails while it has less than its fair share of the
    /// load, so that balancing would give it more.
    ///
    /// This decides whether to close a failing member to further partitions when no trial is
    /// possible, for example because all other workers are at their limits of partitions. In that
    /// situation, balancing can only exchange a heavy partition for lighter ones:
    ///
    /// - A member below its fair share would receive the heavy partition, and more work would fail.
    ///   So it must be closed.
    /// - A member above its fair share would give the heavy partition away. So it must stay open,
    ///   to be able to take the lighter ones in return.
    fn is_failing_below_share(&self, member: usize) -> bool {
        self.evidence.is_mostly_unhealthy(member) && self.draft.shortfall(member) > 0.0
    }

    /// Returns whether `length` has passed since the time `since`.
    ///
    /// Plans are normally computed every half period, where a period is the time between two load
    /// reports. If less than half a period remains, this also sets `is_pending`, so that the next
    /// plan is computed sooner.
    fn has_elapsed(&mut self, since: u64, length: Duration) -> bool {
        let left = length.saturating_sub(elapsed(since, self.now));
        self.is_pending |= !left.is_zero() && left < self.periods.report / 2;
        left.is_zero()
    }
}

/// Converts a duration from the whole seconds in which the plan stores it.
fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

/// Converts a duration to the whole seconds in which the plan stores it. Rounds up.
fn whole_seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX)
}
