//! Finds the partitions that stay unowned because workers are at their limits.

use n_and_i::partitions::Phase;

use super::Leases;
use crate::inspect::finding::Finding;

impl Leases {
    pub(super) fn room_finding(&self) -> Option<Finding> {
        let problem = match self.summary.without_room {
            0 => return None,
            1 => "1 partition has no owner".to_owned(),
            count => format!("{count} partitions have no owner"),
        };
        let limits = self.with(Phase::Member).map(|worker| self.load_of(worker.id)?.max_partitions);
        let capacity = limits.map(|limit| limit.map(u64::from)).sum::<Option<u64>>();
        let total = self.view.terms.partitions;
        Some(match capacity.filter(|capacity| *capacity < total.into()) {
            Some(capacity) => Finding::new(
                format!("{problem}: the workers' limits leave room for {capacity} of {total}"),
                "start more workers, or raise their limits (with_max_partitions, or --max-partitions)",
            ),
            None => Finding::new(
                format!("{problem}: a worker's limit is below its equal share of the partitions"),
                "give all workers the same limit (with_max_partitions, or --max-partitions), or \
                 turn on load balancing, which gives the remaining partitions to workers with room",
            ),
        })
    }
}
