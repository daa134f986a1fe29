//! Rewrites the requests and answers of a new worker while it waits for the old group to end,
//! during a move to another registry or name.
//!
//! The new registry assigns partitions to the waiting worker, but the guard hides them, so the
//! worker's revision stays 0. The registry answers a request with revision 0 by sending the whole
//! assignment and a new fencing token. So the worker gets both with its first request after the
//! wait.

use crate::partitions::{Answer, PartitionSet, Request, Says, Terms};

/// Rewrites a waiting worker's request, so that the worker gives up its surplus partitions.
///
/// The worker does not know which partitions it has, so it cannot release only the surplus. The
/// request releases all partitions instead, and the registry then grants the right number again.
///
/// This is unnecessary if the worker *is settled*, which means that the previous call of
/// [`withhold`] found no surplus. A settled worker releases nothing, or with load balancing only
/// the partitions outside its plan. A worker that leaves always releases everything.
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
    // Send revision 1 instead of 0. The registry would answer revision 0 with a new fencing token,
    // and each new token makes the group look changed, which invalidates plans and cached owners. A
    // revision above the stored one would look like data loss, but 1 is safe, because no stored
    // revision is lower.
    request.revision = 1;
    // With token 0, adapters would treat this request as a plain renewal, which they send in a
    // short form without the worker's name. But the registry needs the name if it has evicted the
    // worker and must admit it again.
    request.token = request.token.max(1);
}

/// Removes the assignment (`has`) and the number of partitions to give up (`give`) from an answer.
///
/// Returns whether the worker is settled, which means that the registry revokes nothing and the
/// assignment can stay as it is.
pub(super) fn withhold(answer: &mut Answer) -> bool {
    let Answer::Renewed(renewed) = answer else { return false };
    // A registry never answers with revision 0. So if the revision is already 0, another guard has
    // withheld the assignment. That happens if the new registry is itself the target of another
    // unfinished move, and so is wrapped in a guard of its own.
    //
    // That inner guard only lets a waiting worker's request through if the worker holds nothing,
    // which it recognises by revision 0. But `rewrite` sends revision 1 for a settled worker. So in
    // this case, the worker must not count as settled.
    let is_settled = renewed.revision != 0 && renewed.give == 0;
    renewed.revision = 0;
    renewed.has = None;
    renewed.give = 0;
    is_settled
}
