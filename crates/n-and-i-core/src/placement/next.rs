//! The pure function from a view to the next plan.
//!
//! All of its memory is in the stored plan, so it does not matter which worker runs it. The steps:
//!
//! 1. [`mode`] decides whether the group can follow a plan at all.
//! 2. A [`Draft`] starts from the previous plan, adjusted to the present members.
//! 3. [`slowdown`] and [`failover`] deal with slow workers and failing work. They may close a
//!    worker, and move or pin partitions.
//! 4. The numeric planner places the unowned partitions, and balances those that are not pinned.
//! 5. [`parts`] finds the workers whose part has changed.

mod draft;
mod failover;
mod mode;
mod parts;
mod slowdown;

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::baselines::Baselines;
use super::census::Census;
use super::header::{Header, Mode};
use super::plan::Plan;
use crate::partitions::View;
use crate::worker_id::WorkerId;
use draft::Draft;

/// How many of the latest moves a plan keeps, for operators to see.
const HISTORY: usize = 32;

/// What the planning worker asks the registry to store.
pub(super) struct NextPlan {
    /// The few fields that every worker gets with each renewal of its lease.
    pub(super) header: Header,
    /// The encoded plan for the next planner to read, or `None` if the stored one is still right.
    pub(super) body: Option<String>,
    /// The parts that have changed.
    pub(super) parts: Vec<(WorkerId, String)>,
    /// How many partitions change their owner.
    pub(super) moves: usize,
    /// Whether the stored body was damaged.
    pub(super) replaces_damaged: bool,
}

/// Computes the next plan.
///
/// Returns `None` while the registry recovers from data loss. Some workers have not yet said what
/// they own, and a plan would move their partitions needlessly.
pub(super) fn next_plan(view: &View) -> Option<NextPlan> {
    if !view.unknown.is_empty() {
        return None;
    }
    let census = Census::of(view);
    let mut plan = census.plan.clone();
    let mode = mode::decide(&census, &mut plan);
    let version = Some(view.version.to_string());
    // New members have only a short time to announce that they follow plans. While one has yet to
    // do so, the next plan should come soon. The same holds while a member seems to ignore its
    // part.
    let is_provisional = !plan.unannounced.is_empty() || !plan.suspects.is_empty();
    let mut next = NextPlan {
        header: Header { mode, version, is_provisional, ..Header::default() },
        body: None,
        parts: Vec::new(),
        moves: 0,
        replaces_damaged: census.is_damaged,
    };
    if mode != Some(Mode::Planned) {
        // Without a plan to follow, the registry decides who owns what. So drop the state that is
        // valid only while plans decide that.
        plan.shares.clear();
        plan.baselines = Baselines::default();
        plan.incidents.trials.clear();
    } else if !census.members.is_empty() {
        assign(&census, &mut plan, &mut next);
    }
    next.body = Some(plan.encode()).filter(|body| *body != view.plan_body);
    Some(next)
}

/// Gives each partition an owner, as far as the members' limits leave room, and records the result
/// in `plan` and `next`.
fn assign(census: &Census<'_>, plan: &mut Plan, next: &mut NextPlan) {
    let mut draft = Draft::new(census);
    slowdown::detect(census, &mut plan.baselines, &mut draft);
    next.header.is_provisional |= failover::apply(census, &mut plan.incidents, &mut draft);
    slowdown::shed(census, &plan.baselines, &mut draft);
    let outcome = draft.solve();
    let moves = draft.moves(census, &outcome);
    let loads = (0..=u16::MAX).zip(draft.partitions.iter().map(|partition| partition.load));
    plan.unit = census.unit;
    plan.loads = loads.filter(|(_, load)| load.is_known()).collect();
    plan.shares = draft.into_shares(census.members.len(), &outcome);
    let placed: u32 = plan.shares.iter().map(|share| share.partitions.len()).sum();
    next.header.without_room = census.view.terms.partitions - placed;
    next.parts = parts::changed(census, plan, &moves, &outcome.too_hot);
    next.moves = moves.len();
    plan.moves = moves.iter().chain(&plan.moves).take(HISTORY).copied().collect();
}
