//! Reports a worker that keeps more than its share, perhaps because its saves fail.
//!
//! Notes do not list pinned partitions. But a save that keeps failing shows as a failure of work
//! that still runs, and a member with such work and a surplus may be waiting for it. Work that
//! has crashed earlier and now drains slowly looks the same, so the remedy names both causes.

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
                format!("{name} has {surplus} more than its share of partitions, and running work that reports failures"),
                "read that worker's log: the work may have failed earlier, and only be slow to drain. \
                If saves are failing, repair the storage first: a rebalance waits for partitions whose saves fail, \
                but a drain or a stop loses their unsaved state",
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
