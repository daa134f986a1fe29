//! Lets the readers of a large group fetch only what has changed (rule 20 of
//! [`crate::rules::partitions`]).
//!
//! If every worker read the whole view after each change, the load on the store would grow with the
//! square of the group's size. That is unnecessary, because a partition's owner changes in only two
//! ways:
//!
//! - The partition becomes free. Every reply lists all free partitions.
//! - The partition is granted, which gives its new owner a fencing token above all earlier ones.
//!
//! So a reader only needs to fetch the workers whose token is above that of its previous read.

use alloc::vec::Vec;

use super::pacing::SMALL_GROUP;
use crate::partitions::placement::Note;
use crate::partitions::{Era, PartitionSet, View, ViewRequest, WorkerView};
use crate::worker_id::WorkerId;

/// The maximum number of workers that a request for changes asks for by id. The limit applies
/// separately to suspects (peers that could not be reached) and to owners without an address.
pub(super) const MAX_NAMED: usize = 32;

/// The point in the group's history up to which the cached owners are complete.
#[derive(Debug)]
pub(super) struct Cursor {
    era: Era,
    token: i64,
    free: PartitionSet,
    /// The owners that have not published an address yet. Publishing an address does not raise a
    /// worker's token, so it would not appear among the changes. Each request therefore asks for
    /// these workers by id.
    unaddressed: Vec<WorkerId>,
}

impl Cursor {
    /// Returns the cursor from which to continue after this whole or partial view, or `None` if the
    /// next read must fetch the whole view. `workers` is the size of the group.
    pub(super) fn after(view: &View, workers: u32) -> Option<Self> {
        // Only a whole view shows whether any worker is left to take partitions over.
        let may_be_deserted = view.has_expired() || view.free.len() == view.terms.partitions;
        // `unknown` is not empty after data loss. Workers then claim their partitions back without
        // getting a new token, so the changes would not list them.
        if workers <= SMALL_GROUP || may_be_deserted || !view.unknown.is_empty() {
            return None;
        }
        let owners = view.workers.iter().filter(|worker| !worker.partitions.is_empty());
        let unaddressed: Vec<_> =
            owners.filter(|owner| !has_address(owner)).map(|owner| owner.id).collect();
        if unaddressed.len() > MAX_NAMED {
            return None;
        }
        Some(Self { era: view.era, token: view.token?, free: view.free.clone(), unaddressed })
    }

    /// Returns the request for the changes since the cursor, and for the `named` workers.
    pub(super) fn request(&self, named: &[WorkerId]) -> ViewRequest {
        let mut workers = [named, &self.unaddressed].concat();
        workers.sort_unstable();
        workers.dedup();
        ViewRequest::ReadChanges { era: self.era, token: self.token, workers }
    }

    /// Returns whether the changes account for every partition that was free at the cursor: each
    /// must still be free, or belong to a listed worker.
    ///
    /// This can fail after a rollback of the store, or a late claim after data loss. Both give a
    /// free partition an owner without raising that owner's token.
    pub(super) fn is_continued_by(&self, changes: &View) -> bool {
        let mut missing = self.free.difference(&changes.free);
        for worker in &changes.workers {
            missing = missing.difference(&worker.partitions);
        }
        changes.era == self.era && changes.token >= Some(self.token) && missing.is_empty()
    }
}

pub(super) fn has_address(worker: &WorkerView) -> bool {
    worker.note.as_ref().is_some_and(|note| Note::decode(note.text()).address.is_some())
}
