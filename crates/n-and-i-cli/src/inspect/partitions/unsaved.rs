//! Reports a worker that keeps more than its share of partitions, perhaps because it cannot save
//! their state.
//!
//! A worker pins a partition whose state it cannot save, and a rebalance does not revoke a pinned
//! partition. Workers do not publish their pins, so we have to infer them. A save that keeps
//! failing is published as a failure of work that is still running. If a member has such a failure
//! and too many partitions, it may be waiting for a save to succeed.
//!
//! Work that crashed earlier and is now slow to drain looks the same, so the remedy names both
//! causes.

use n_and_i::partitions::{Phase, WorkerView};

use super::{Leases, name};
use crate::inspect::finding::Finding;

impl Leases {
    pub(super) fn unsaved_findings(&self) -> impl Iterator<Item = Finding> {
        let waiting = self.with(Phase::Member).filter(|worker| self.may_wait_for_saves(worker));
        waiting.map(|worker| {
            let name = name(worker);
            let surplus = self.surplus(worker);
            Finding::new(
                format!("{name} has {surplus} more than its share of partitions, and some of its running work reports failures"),
                "read that worker's log to find the cause. The work may have failed earlier, and only be slow to drain. \
                 If saves are failing, repair the storage before you drain or stop the worker: a rebalance waits for \
                 partitions whose saves fail, but a drain or a stop loses their unsaved state",
            )
        })
    }

    fn may_wait_for_saves(&self, worker: &WorkerView) -> bool {
        let mut failures = self.summary.failing.iter();
        let fails_while_running =
            failures.any(|(owner, failing)| *owner == worker.id && failing.is_running);
        fails_while_running && !worker.is_silent && self.surplus(worker) > 0
    }
}
