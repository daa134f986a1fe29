//! The computation of a plan as a job that borrows nothing.
//!
//! Planning takes milliseconds in a large group. Code that keeps the worker behind a lock can run
//! the job outside that lock, so that the renewals of the worker's lease do not wait for it.
//!
//! The job starts from the view. Its result is a *proposal*, the request to store the plan, with a
//! part for each worker whose part changes.

use alloc::string::String;

use crate::partitions::{Proposal, View};
use crate::placement::header::Header;
use crate::placement::next::{NextPlan, next_plan};
use crate::worker_id::WorkerId;

/// The job of computing a plan, from
/// [`Worker::take_planning`](crate::partitions::Worker::take_planning).
#[derive(Debug)]
#[must_use = "the worker takes no part in load balancing until it gets the result"]
pub struct Planning {
    pub(super) view: View,
    /// The worker that computes the plan.
    pub(super) planner: WorkerId,
}

/// The result of [`Planning::run`].
#[derive(Debug)]
#[must_use = "pass it to `Worker::handle_planned`"]
pub struct Planned(pub(super) Option<Proposed>);

/// A computed plan that the registry has yet to accept.
#[derive(Debug)]
pub(super) struct Proposed {
    pub(super) proposal: Proposal,
    pub(super) outline: Outline,
    /// The planner's own part, as it will be stored. A new member follows it without waiting for
    /// the registry's reply.
    pub(super) own_part: Option<String>,
}

/// What the planner remembers of its proposal, to update its own state and to log once the registry
/// has accepted it.
#[derive(Clone, Debug)]
pub(super) struct Outline {
    pub(super) header: Header,
    /// Whether the proposal changes the planner's own part.
    pub(super) has_part: bool,
    /// How many partitions change their owner.
    pub(super) moves: usize,
    /// Whether the stored plan was damaged.
    pub(super) replaces_damaged: bool,
}

impl Planning {
    /// Computes the plan, which takes milliseconds in a large group.
    pub fn run(self) -> Planned {
        Planned(self.propose())
    }

    /// Returns `None` while the registry recovers from data loss, or if the plan is too large to
    /// store.
    fn propose(&self) -> Option<Proposed> {
        let NextPlan { header, body, parts, moves, replaces_damaged } = next_plan(&self.view)?;
        let own = parts.iter().find(|(worker, _)| *worker == self.planner).map(|(_, text)| text);
        // The proposal has only the parts that change. If this worker's is not among them, take the
        // stored one: another planner may have written it since this worker's latest renewal.
        let stored = self.view.workers.iter().find(|worker| worker.id == self.planner);
        let own_part = own.or(stored.map(|worker| &worker.part.text)).cloned();
        let has_part = own.is_some();
        let proposal = Proposal::new(self.view.plan.stamp, header.encode(), body, parts).ok()?;
        let outline = Outline { header, has_part, moves, replaces_damaged };
        Some(Proposed { proposal, outline, own_part })
    }
}
