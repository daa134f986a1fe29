//! Packages the computation of a plan as a self-contained job, which borrows nothing from the
//! worker.
//!
//! Planning takes milliseconds in a large group. Code that keeps the worker behind a lock can run
//! the job outside that lock, so that the renewals of the worker's lease do not wait for it.
//!
//! The job's input is a view of the group. Its result is a *proposal*: the request that stores the
//! new plan, together with the workers' parts that have changed.

use alloc::string::String;

use crate::partitions::placement::header::Header;
use crate::partitions::placement::next::{NextPlan, next_plan};
use crate::partitions::{Proposal, View};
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
    /// The encoded part of the plan for the worker that computed it. If that worker is a new
    /// member, it follows this part without waiting for the registry's reply.
    pub(super) own_part: Option<String>,
}

/// The details of a proposed plan that the planner keeps while the request is in flight. Once the
/// registry has accepted the plan, the planner uses them to update its own state, and for logging.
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

    /// Computes the proposal. Returns `None` while the registry recovers from data loss, or if the
    /// plan is too large to store.
    fn propose(&self) -> Option<Proposed> {
        let NextPlan { header, body, parts, moves, replaces_damaged } = next_plan(&self.view)?;
        let own = parts.iter().find(|(worker, _)| *worker == self.planner).map(|(_, text)| text);
        // `parts` contains only the parts that change. If this worker's part is not among them,
        // take the stored one from the view. The worker may not have seen it yet, because another
        // planner may have written it since the worker's latest renewal.
        let stored = self.view.workers.iter().find(|worker| worker.id == self.planner);
        let own_part = own.or(stored.map(|worker| &worker.part.text)).cloned();
        let has_part = own.is_some();
        let proposal = Proposal::new(self.view.plan.stamp, header.encode(), body, parts).ok()?;
        let outline = Outline { header, has_part, moves, replaces_damaged };
        Some(Proposed { proposal, outline, own_part })
    }
}
