//! Lets the readers of a large group fetch only what has changed (rule 20 of
//! [`crate::rules::partitions`]).
//!
//! If every worker read the whole view after a change, the store's work would grow with the square
//! of the group. But a partition changes its owner in only two ways. It becomes free, and every
//! reply lists the free partitions. Or it is granted, which gives its new owner a fencing token
//! above all earlier ones. So a reader needs only the workers with a token above the one it knows.

use alloc::vec::Vec;

use super::pacing::SMALL_GROUP;
use crate::partitions::{Era, PartitionSet, View, ViewRequest, WorkerView};
use crate::placement::Note;
use crate::worker_id::WorkerId;

/// The most workers that a request names for one reason.
pub(super) const MAX_NAMED: usize = 32;

/// The point in the group's history up to which the cached owners are complete.
#[derive(Debug)]
pub(super) struct Cursor {
    era: Era,
    token: i64,
    free: PartitionSet,
    /// The owners that have published no address yet. Publishing raises no token, so each request
    /// names them.
    unaddressed: Vec<WorkerId>,
}

impl Cursor {
    /// Returns the cursor after a whole or partial view of a group with this many workers, or
    /// `None` if the next read must be a whole one.
    pub(super) fn after(view: &View, workers: u32) -> Option<Self> {
        // Only a whole view shows whether any worker is left to take partitions over.
        let may_be_deserted = view.has_expired() || view.free.len() == view.terms.partitions;
        // After data loss, workers claim their partitions without getting a new token.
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

    /// Returns whether the changes account for every partition that was free. A rollback of the
    /// store, or a late claim after data loss, takes a free partition without a new token.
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
