//! Explains why a worker keeps more than its share: a rebalance waits for its saves.
//!
//! Notes do not list pinned partitions. But a save that keeps failing shows as a failure of work
//! that still runs, and a member with such work and a surplus is most likely waiting for it.

use n_and_i::partitions::{Phase, WorkerView};

use super::{Leases, name};
use crate::inspect::finding::Finding;

impl Leases {
    pub(super) fn unsaved_findings(&self) -> impl Iterator<Item = Finding> {
        let waiting = self.with(Phase::Member).filter(|worker| self.waits_for_saves(worker));
        waiting.map(|worker| {
            let name = name(worker);
            let surplus = self.surplus(worker);
            Finding::new(
                format!("{name} has {surplus} more than its share of partitions, and running work that reports failures"),
                "a rebalance waits for partitions whose saves fail: repair the storage first, because a drain or a stop loses their unsaved state",
            )
        })
    }

    fn waits_for_saves(&self, worker: &WorkerView) -> bool {
        let mut failures = self.summary.failing.iter();
        let fails_while_running =
            failures.any(|(owner, failing)| *owner == worker.id && failing.is_running);
        fails_while_running && !worker.is_silent && self.surplus(worker) > 0
    }
}
