//! Decides which partitions a worker asks for, and when it tries to plan.
//!
//! Each reply to a lease renewal contains the plan's header, and the *stamp* of the worker's part
//! of the plan. A stamp identifies one write, and is zero if nothing is stored. From these two
//! values, the worker can tell whether it must read its part again, and whether the plan is stale.
//!
//! There is no leader. Any worker that finds the plan stale bids for the *turn* to plan, with a
//! compare-and-set on the header. The winner reads the view and computes the next plan. If the
//! winner fails, the turn becomes free again after half an interval.
//!
//! The application's work must not depend on planning. So if no plan arrives in time, the worker
//! falls back to sharing by count, which gives each member the same number of partitions.

use alloc::collections::VecDeque;
use alloc::string::ToString;
use core::time::Duration;

use crate::partitions::placement::diagnostic::{ByCount, Cause, Diagnostic};
use crate::partitions::placement::header::{Header, Mode};
use crate::partitions::placement::part::Part;
use crate::partitions::placement::periods::Periods;
use crate::partitions::placement::size_limits::is_too_large;
use crate::partitions::{PartitionSet, Phase, Proposal, Renewed, Terms};
use crate::time::Instant;

/// Up to this many members, a stale plan is replaced at once. Larger groups pause between plans.
const SMALL_GROUP: u32 = 32;
/// In groups with more members than this, the pause between plans grows faster with each member,
/// because the members' renewals already keep the registry busy.
const LARGE_GROUP: u32 = 250;
/// The most diagnostics in the queue, so that it stays bounded if the caller never polls it.
const MAX_DIAGNOSTICS: usize = 32;
/// How many intervals a worker waits for a plan before it shares by count.
const INTERVALS_TO_WAIT: u32 = 3;

/// What one worker knows of the plan.
#[derive(Clone, Debug)]
pub(super) struct Follower {
    /// The group's parameters.
    terms: Terms,
    header: Header,
    /// The header's stamp, and when this worker first saw it.
    stamp: u64,
    seen_at: Instant,
    /// When the latest renewal was handled.
    renewed_at: Instant,
    /// For how long renewals have shown that the worker needs a plan, without one arriving.
    waited: Duration,
    /// The worker's role at the latest renewal. It counts as a standby before the first.
    phase: Phase,
    /// Whether the latest renewal made the worker a member.
    has_joined: bool,
    /// Whether the stored part may be left over from before the worker was taken out of service.
    /// When a plan drops a worker, the worker's part is not deleted, so the worker cannot know
    /// whether that part is still valid until the next plan.
    may_have_leftover: bool,
    /// The stamp of the part that was last read.
    read_part: u64,
    /// The stamp of the part in the registry.
    stored_part: u64,
    /// The part that was last read. `None` if there is none, or it is damaged.
    part: Option<Part>,
    /// Whether the worker follows the plan or shares by count, or `None` if it has done neither
    /// yet. When the header switches to following a plan, this field changes only after the worker
    /// has read its part.
    pub(super) mode: Option<Mode>,
    /// The partitions to ask for, or `None` to share by count.
    pub(super) planned: Option<PartitionSet>,
    /// The partitions in the worker's current part that are too heavy for any worker: each one
    /// alone exceeds 1.1 times the fair share of the worker with the highest weight.
    pub(super) too_hot: PartitionSet,
    /// Whether the followed part says that this worker has slowed down.
    pub(super) is_slow: bool,
    /// Events for logs and metrics, oldest first.
    pub(super) diagnostics: VecDeque<Diagnostic>,
}

impl Follower {
    pub(super) fn new(terms: Terms, follows_plans: bool) -> Self {
        // A worker that expects a plan asks for no partitions until it has one, because any
        // partitions that it took by count would move again as soon as the plan arrives. The number
        // of members is not known yet, so check only the number of partitions against the size
        // limit for plans.
        let awaits_plan =
            follows_plans && terms.partitions > 1 && !is_too_large(0, terms.partitions);
        Self {
            terms,
            header: Header::default(),
            stamp: 0,
            seen_at: Instant::ORIGIN,
            renewed_at: Instant::ORIGIN,
            waited: Duration::ZERO,
            phase: Phase::Standby,
            has_joined: false,
            may_have_leftover: false,
            read_part: 0,
            stored_part: 0,
            part: None,
            mode: None,
            planned: if awaits_plan { Some(PartitionSet::new()) } else { None },
            too_hot: PartitionSet::new(),
            is_slow: false,
            diagnostics: VecDeque::new(),
        }
    }

    /// Returns `planned` if it comes from a stored plan. Returns `None` if the worker shares by
    /// count, or if `planned` is only the empty set that the worker asks for while it waits for a
    /// plan.
    pub(super) fn followed(&self) -> Option<PartitionSet> {
        if self.mode == Some(Mode::Planned) { self.planned.clone() } else { None }
    }

    /// Returns whether `planned` is empty only because the worker waits for its part.
    pub(super) fn awaits_part(&self) -> bool {
        // An empty part normally means that the plan gives this worker no partitions. But if the
        // part may be left over from a drain, the worker is still waiting for the next plan.
        let has_empty_part = self.part.as_ref().is_some_and(|part| part.partitions.is_empty());
        let gets_none = has_empty_part && !self.may_have_leftover;
        !gets_none && self.planned.as_ref().is_some_and(PartitionSet::is_empty)
    }

    /// Returns how many partitions the plan leaves unowned, because every member is at its limit.
    pub(super) const fn without_room(&self) -> u32 {
        self.header.without_room
    }

    /// Returns whether the worker needs to read its part: the group follows a plan, and the stored
    /// part is not the one that the worker last read.
    pub(super) fn must_read_part(&self) -> bool {
        self.header.mode == Some(Mode::Planned) && self.stored_part != self.read_part
    }

    /// Handles the reply to a renewal, and updates the partitions that the worker asks for. If the
    /// worker should try to take the turn to plan, this returns the proposal that does so.
    ///
    /// `is_failing` says whether the worker has a failure that is a reason to move a partition.
    pub(super) fn handle_renewal(
        &mut self,
        now: Instant,
        renewed: &Renewed,
        is_failing: bool,
    ) -> Option<Proposal> {
        let interval = Periods::new(self.terms).interval;
        // Let each renewal add at most a quarter of an interval to `waited`. Otherwise, after an
        // outage of the registry, the first renewal would count the whole outage as time spent
        // waiting for a plan. Every worker would then give up on the plan, although nobody could
        // have planned during that time.
        let step = now.saturating_duration_since(self.renewed_at).min(interval / 4);
        self.renewed_at = now;
        let is_new = self.observe(now, renewed);
        if self.phase == Phase::Leaving {
            // The worker has just been put back into service, since this method is not called while
            // it is out of service. If the header has changed in the meantime, a newer plan has
            // probably given its partitions to other workers.
            self.may_have_leftover |= is_new;
        } else if is_new && !self.header.is_taken {
            self.may_have_leftover = false;
        }
        // `waits` means that the worker is a standby, which waits to replace a member.
        let is_member = !renewed.waits;
        self.has_joined = is_member && self.phase != Phase::Member;
        self.phase = if is_member { Phase::Member } else { Phase::Standby };
        let is_planned = self.header.mode == Some(Mode::Planned);
        // A single partition cannot be balanced, so it needs no plan until its work fails.
        if self.terms.partitions == 1 && !is_failing && !is_planned && self.planned.is_none() {
            return None;
        }
        // Without a version, the registry offers no view of the group, and so stores no plans.
        let Some(version) = renewed.version else {
            self.share_by_count(ByCount::NoView);
            return None;
        };
        if is_too_large(renewed.members, self.terms.partitions) {
            // Disregard the stored plan, so that the worker does not read its part.
            self.header.mode = None;
            self.share_by_count(ByCount::TooLarge);
            return None;
        } else if renewed.is_filling {
            // The registry is recovering from data loss, and no plan can be made until it knows who
            // owns which partitions. Keep asking for the same partitions until then.
            return None;
        }
        let lacks_part = self.part.is_none() || self.may_have_leftover;
        let lacks_plan = self.header.mode.is_none() || (is_planned && is_member && lacks_part);
        let is_outdated = self.header.version != Some(version.to_string());
        // Planning has stalled if the plan is outdated and no new plan has arrived since the
        // previous renewal. Being outdated is not enough: in a group that keeps changing, every
        // plan is outdated immediately, and that is no reason to fall back to sharing by count. A
        // new header that only says that a worker has taken the turn to plan does not count as a
        // new plan.
        let is_stalled = is_outdated && (!is_new || self.header.is_taken);
        let is_waiting = lacks_plan || is_stalled || self.must_read_part();
        self.waited = if is_waiting { self.waited + step } else { Duration::ZERO };
        match self.header.mode {
            Some(Mode::ByCount(reason)) => self.share_by_count(reason),
            _ if self.waited > INTERVALS_TO_WAIT * interval => self.share_by_count(ByCount::NoPlan),
            // A standby has no share in the plan, so it asks for nothing.
            Some(Mode::Planned) if !is_member => self.planned = Some(PartitionSet::new()),
            _ => self.follow(),
        }
        // A worker that has just become a member needs a new plan to give it partitions. But if it
        // has a part that it has not read yet, that part may already do so.
        let is_stale = is_outdated || ((lacks_plan || self.has_joined) && !self.must_read_part());
        if now.saturating_duration_since(self.seen_at) < self.pause(renewed, is_stale) {
            return None;
        }
        // Taking the turn overwrites the header, so copy the fields that the other workers need in
        // the meantime. Leave out the version, so that the plan still counts as outdated if this
        // worker fails to replace it.
        let Header { mode, without_room, .. } = self.header;
        let taken = Header { mode, without_room, is_taken: true, ..Header::default() };
        Proposal::new(self.stamp, taken.encode(), None, [].into()).ok()
    }

    /// Returns whether the worker should read the view and plan without first taking the turn.
    ///
    /// A new member of a small group does this once, to get its part one round trip sooner. The
    /// time matters because the partitions of the member that it replaces may have no owner until
    /// then.
    pub(super) fn may_skip_turn(&self, renewed: &Renewed) -> bool {
        let lacks_part = self.header.mode == Some(Mode::Planned) && self.stored_part == 0;
        self.has_joined && lacks_part && renewed.members <= SMALL_GROUP
    }

    /// Starts to follow this worker's part of a plan that it has just computed, without waiting for
    /// the registry to accept the plan. `text` is the encoded part.
    ///
    /// This lets the worker ask for its partitions sooner. If another worker's plan is accepted
    /// instead, the part from that plan replaces this one.
    ///
    /// Only a worker's first part is followed early. Returns the part if it is now being followed,
    /// and `None` otherwise.
    pub(super) fn anticipate(&mut self, text: &str) -> Option<Part> {
        let is_first = self.stored_part == 0 && self.planned.as_ref()?.is_empty();
        if !is_first {
            return None;
        }
        let part = Part::decode(text, self.terms.partitions)?;
        self.report_arrivals(&part);
        self.planned = Some(part.partitions.clone());
        Some(part)
    }

    /// Takes the header and the part's stamp from a renewal. Returns whether the header has
    /// changed.
    fn observe(&mut self, now: Instant, renewed: &Renewed) -> bool {
        let advice = &renewed.advice;
        self.header = Header::decode(&advice.plan.text);
        self.stored_part = advice.part;
        if advice.part == 0 {
            self.read_part = 0;
            self.part = None;
        }
        let is_new = self.stamp != advice.plan.stamp;
        if is_new {
            self.stamp = advice.plan.stamp;
            self.seen_at = now;
        }
        is_new
    }

    /// Returns how long the header must have stayed unchanged before this worker tries to plan.
    ///
    /// - If a worker has taken the turn, the wait is half an interval, after which the turn
    ///   expires.
    /// - If the plan is stale, there is no wait in a small group, and at most an interval in any
    ///   group.
    /// - If the plan is provisional, because its planner was waiting for a timer or for a new
    ///   member's settings, the wait is half an interval.
    /// - Otherwise the wait is half the time between two load reports. New loads do not make a plan
    ///   stale, so they are picked up by these regular plans.
    fn pause(&self, renewed: &Renewed, is_stale: bool) -> Duration {
        let Periods { interval, report } = Periods::new(self.terms);
        // The cost of reading the view grows in proportion to the group's size, so large groups
        // plan less often. They pause for one millisecond per member beyond `SMALL_GROUP`, plus two
        // more per member beyond `LARGE_GROUP`.
        let beyond = |size| Duration::from_millis(renewed.members.saturating_sub(size).into());
        let shortest = beyond(SMALL_GROUP) + 2 * beyond(LARGE_GROUP);
        if self.header.is_taken {
            interval / 2
        } else if is_stale {
            shortest.min(interval)
        } else if self.header.is_provisional {
            interval / 2
        } else {
            report / 2
        }
    }

    /// Handles a renewal while the worker is shutting down, or has been taken out of service by an
    /// operator.
    ///
    /// The plan gives such a worker's partitions to others, so the worker stops asking for any. If
    /// it is later put back into service, it is treated as having just joined.
    pub(super) fn handle_leaving(&mut self) {
        self.phase = Phase::Leaving;
        self.waited = Duration::ZERO;
        if self.planned.is_some() {
            self.planned = Some(PartitionSet::new());
        }
        self.too_hot = PartitionSet::new();
        self.is_slow = false;
    }

    /// Handles the reply that the registry has accepted this worker's plan. `has_part` says whether
    /// the plan changed this worker's own part. If so, `stamp` is the stamp of that part as well as
    /// of the header.
    pub(super) fn handle_accepted(
        &mut self,
        now: Instant,
        stamp: u64,
        header: Header,
        has_part: bool,
    ) {
        self.stamp = stamp;
        self.seen_at = now;
        self.header = header;
        self.may_have_leftover = false;
        if has_part {
            self.stored_part = stamp;
        }
        match self.header.mode {
            Some(Mode::ByCount(reason)) => self.share_by_count(reason),
            // The new plan has left this worker's part as it was, so there is nothing to wait for.
            Some(Mode::Planned) if self.part.is_some() && !self.must_read_part() => {
                self.waited = Duration::ZERO;
            }
            _ => {}
        }
    }

    /// Handles the part that was read from the registry. Returns it, unless it is damaged.
    pub(super) fn handle_part(&mut self, stamp: u64, text: &str) -> Option<&Part> {
        self.read_part = stamp;
        self.stored_part = stamp;
        self.part = Part::decode(text, self.terms.partitions);
        if self.part.is_some() {
            self.waited = Duration::ZERO;
            self.follow();
        }
        self.part.as_ref()
    }

    /// Starts to follow the part that was last read, and reports the resulting changes as
    /// diagnostics. Does nothing if the part may be outdated, or if the worker is out of service.
    fn follow(&mut self) {
        let is_current = self.header.mode == Some(Mode::Planned) && !self.must_read_part();
        if !is_current || self.phase == Phase::Leaving || self.may_have_leftover {
            return;
        }
        let Some(part) = self.part.take() else { return };
        if self.mode != Some(Mode::Planned) {
            self.mode = Some(Mode::Planned);
            self.report(Diagnostic::FollowsPlan);
        }
        if self.planned.as_ref() != Some(&part.partitions) {
            self.report_arrivals(&part);
            self.planned = Some(part.partitions.clone());
        }
        let partitions = part.too_hot.difference(&self.too_hot);
        if !partitions.is_empty() {
            self.report(Diagnostic::TooHot { partitions });
        }
        if self.is_slow != part.is_slow {
            self.is_slow = part.is_slow;
            self.report(if part.is_slow {
                Diagnostic::SlowedDown
            } else {
                Diagnostic::NoLongerSlow
            });
        }
        self.too_hot = part.too_hot.clone();
        self.part = Some(part);
    }

    /// Reports the partitions that `part` adds to the worker's set, by cause.
    fn report_arrivals(&mut self, part: &Part) {
        let explained = part.causes.values().fold(PartitionSet::new(), |all, set| all.union(set));
        let others = part.partitions.difference(&explained);
        // If the worker has been sharing by count, there is no previous planned set to compare
        // with. The first plan starts from the partitions that the worker owns, so most of `others`
        // are not new to it. In that case, report only the partitions that move because of load or
        // a failure.
        let before = self.planned.clone().unwrap_or_else(|| others.clone());
        for (&cause, set) in part.causes.iter().chain([(&Cause::Membership, &others)]) {
            let partitions = set.difference(&before);
            if !partitions.is_empty() {
                self.report(Diagnostic::Assigned { partitions, cause });
            }
        }
    }

    /// Stops following the plan, and reports the reason, unless the worker already shares by count
    /// for that same reason.
    fn share_by_count(&mut self, reason: ByCount) {
        self.planned = None;
        self.too_hot = PartitionSet::new();
        self.is_slow = false;
        if self.mode != Some(Mode::ByCount(reason)) {
            self.mode = Some(Mode::ByCount(reason));
            self.report(Diagnostic::SharesByCount(reason));
        }
    }

    /// Queues a diagnostic. Drops the oldest one if the queue is full.
    pub(super) fn report(&mut self, diagnostic: Diagnostic) {
        if self.diagnostics.len() == MAX_DIAGNOSTICS {
            self.diagnostics.pop_front();
        }
        self.diagnostics.push_back(diagnostic);
    }
}
