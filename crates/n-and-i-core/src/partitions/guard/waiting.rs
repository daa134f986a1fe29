//! The requests and answers of a worker that waits for the old group to end, while its group moves
//! to another registry or name.
//!
//! The new registry assigns it partitions, but the worker is not told, and its revision stays 0.
//! The registry answers revision 0 with the whole assignment and a new fencing token, so the worker
//! gets both with its first request after the wait.

use crate::partitions::{Answer, PartitionSet, Request, Says, Terms};

/// Rewrites a waiting worker's request. The worker does not know its partitions, so it cannot
/// release a surplus. This releases all of them instead, and the registry grants the right number
/// again.
///
/// That is needless if the worker *is settled*, that is, the previous [`withhold`] found no
/// surplus. Unless it leaves, a settled worker releases nothing, or with load balancing only what
/// is outside its plan.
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
    // The registry would answer revision 0 with a new fencing token. Each new token makes the group
    // look changed, which outdates plans and cached owners. So send 1 instead. A revision above the
    // stored one would look like data loss, but no stored revision is below 1.
    request.revision = 1;
    // With token 0, this would pass for a plain renewal, which adapters send in a short form
    // without the worker's name. The registry needs the name if it has evicted the worker and must
    // admit it again.
    request.token = request.token.max(1);
}

/// Removes the assignment (`has`) and the demand for a surplus (`give`) from an answer. Returns
/// whether the worker is settled: the registry demands no surplus, so the assignment can stay as it
/// is.
pub(super) fn withhold(answer: &mut Answer) -> bool {
    let Answer::Renewed(renewed) = answer else { return false };
    // A registry never answers with revision 0. If it is 0 already, an inner guard has withheld the
    // answer: the new registry is itself the target of another move that still waits. That guard
    // must see revision 0 in the requests to know that the worker holds nothing, but `rewrite`
    // sends 1 for a settled worker. So this worker does not count as settled.
    let is_settled = renewed.revision != 0 && renewed.give == 0;
    renewed.revision = 0;
    renewed.has = None;
    renewed.give = 0;
    is_settled
}
