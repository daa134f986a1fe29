//! The requests and answers of a worker that waits for the old group to end.
//!
//! The new registry assigns it partitions, but the worker is not told, and stays at revision 0. So its first request
//! after the wait gets its assignment with a fresh token.

use crate::partitions::{Answer, PartitionSet, Request, Says, Terms};

/// Releases partitions for the worker, which does not know of them. `is_settled` comes from the previous [`withhold`].
///
/// A settled worker must draw no fencing token. That would change the view's version, and outdate plans and caches.
pub(super) fn rewrite(request: &mut Request, terms: Terms, is_settled: bool) {
    let all = PartitionSet::all(terms.partitions);
    if !is_settled || request.says == Says::Leaves {
        request.returns = all;
        return;
    }
    request.returns = match &request.planned {
        Some(planned) => all.difference(planned),
        None => PartitionSet::new(),
    };
    // Revision 0 asks for a token. No stored revision is below 1, so this never looks like a rollback.
    request.revision = 1;
    // A plain renewal would omit the name, which the registry needs if it has evicted the worker.
    request.token = request.token.max(1);
}

/// Removes the assignment from an answer. Returns whether the worker may keep that assignment.
pub(super) fn withhold(answer: &mut Answer) -> bool {
    let Answer::Renewed(renewed) = answer else { return false };
    // Revision 0: the new registry is itself a `Moved` that waits, and does the rewriting.
    let is_settled = renewed.revision != 0 && renewed.give == 0;
    renewed.revision = 0;
    renewed.has = None;
    renewed.give = 0;
    is_settled
}
