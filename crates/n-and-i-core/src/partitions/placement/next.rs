//! Computes the next plan from a view of the group, as a pure function.
//!
//! Everything that the function must remember is in the stored plan, so it does not matter which
//! worker runs it. It takes these steps:
//!
//! 1. [`mode`] decides whether the group can follow a plan at all.
//! 2. A [`Draft`] starts from the previous plan, adjusted to the present members.
//! 3. [`slowdown`] and [`failover`] deal with slow workers and failing work. They may close a
//!    worker to further partitions, move partitions, or pin them to their owner.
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
    /// The encoded body of the plan, which the next planner reads, or `None` if it is the same as
    /// the stored body.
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
/// Returns `None` while the registry recovers from data loss. At that point some workers have not
/// yet told the registry which partitions they own, and a plan would move those partitions
/// needlessly.
pub(super) fn next_plan(view: &View) -> Option<NextPlan> {
    if !view.unknown.is_empty() {
        return None;
    }
    let census = Census::of(view);
    let mut plan = census.plan.clone();
    let mode = mode::decide(&census, &mut plan);
    let version = Some(view.version.to_string());
    // Two timeouts need to be checked again soon, so ask for an early next plan while either is
    // running. A new member has only a short time to announce that it follows plans
    // (`unannounced`), and a member that seems to ignore its part has only a short time to catch up
    // (`suspects`).
    let is_provisional = !plan.unannounced.is_empty() || !plan.suspects.is_empty();
    let mut next = NextPlan {
        header: Header { mode, version, is_provisional, ..Header::default() },
        body: None,
        parts: Vec::new(),
        moves: 0,
        replaces_damaged: census.is_damaged,
    };
    if mode != Some(Mode::Planned) {
        // When the group does not follow a plan, the registry decides who owns which partitions. So
        // drop the state that is valid only while plans control ownership.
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
