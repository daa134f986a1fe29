//! Notices that the old registry has no data on a group that moves.
//!
//! Missing data probably means that the old server, name or prefix is wrong, and that the old
//! workers are running somewhere else. But data loss looks the same, so the worker only logs a
//! warning.

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{Answer, Era};

/// Tracks the old registry's first answers to a guard, which show whether the old group had any
/// data there.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrival {
    /// The old registry has not answered the guard with this id yet.
    Unanswered(WorkerId),
    /// The guard's own request has created the lease table. Usually there was no table, or the old
    /// group had left its table vacant. The request may also have replaced a table that earlier
    /// guards had used, for example because that table had expired.
    CreatedTable,
    /// The check is complete, and later answers are ignored. If data is missing from now on, it has
    /// been lost, which does not suggest a wrong location.
    Judged,
}

impl Arrival {
    /// Returns whether this answer shows that the old registry had no data on the group. Returns
    /// `true` at most once.
    pub(super) fn finds_no_data(&mut self, answer: &Answer) -> bool {
        let (next, is_empty) = match (*self, answer) {
            // An era records which worker started it, so this matches only a table that this guard
            // has created. A table that another guard created proves nothing, even while it is
            // recovering: that guard may have seen the old group before its data expired.
            (Self::Unanswered(guard), Answer::NewEra { era, .. })
                if *era == Era::new(guard, era.at) =>
            {
                (Self::CreatedTable, false)
            }
            // If there was no table before, the new table is recovering (`is_filling`). If it
            // replaced the old group's vacant table, it knows that no lease is live, and skips
            // recovery.
            (Self::CreatedTable, Answer::Renewed(renewed)) => (Self::Judged, renewed.is_filling),
            // A request has failed or was repeated, so keep waiting for the first renewal.
            (Self::CreatedTable, Answer::NewEra { .. } | Answer::Stale) => (*self, false),
            _ => (Self::Judged, false),
        };
        *self = next;
        is_empty
    }
}
