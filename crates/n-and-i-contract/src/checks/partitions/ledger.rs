//! The partitions that each worker of a check may still work on, according to the registry's
//! answers.

use std::time::Duration;

use n_and_i::partitions::{Era, PartitionSet, Renewed, Request};
use n_and_i::{Instant, WorkerId};

/// Detects a grant of a partition that another worker still holds.
pub(crate) struct Ledger {
    lease_length: Duration,
    holders: Vec<Holder>,
}

struct Holder {
    worker: WorkerId,
    era: Option<Era>,
    partitions: PartitionSet,
    /// The number of the answer that last renewed the lease.
    answer: u64,
    expires: Instant,
}

impl Ledger {
    pub(crate) fn new(lease_length: Duration) -> Self {
        Self { lease_length, holders: Vec::new() }
    }

    /// Records the partitions that a request releases and the leases that it declares expired. Call
    /// this before sending, because the registry may execute a request that fails.
    pub(crate) fn record_request(&mut self, request: &Request) {
        for holder in &mut self.holders {
            if holder.era == request.era && holder.answer <= request.over {
                holder.partitions = PartitionSet::new();
            } else if holder.worker == request.worker {
                holder.partitions = holder.partitions.difference(&request.returns);
            }
        }
    }

    /// Records a renewal. If it gives a partition a second owner, returns an error that describes
    /// what the registry should have answered.
    pub(crate) fn record_renewal(
        &mut self,
        request: &Request,
        renewed: &Renewed,
        sent: Instant,
        received: Instant,
    ) -> Result<(), String> {
        let Request { worker, era, .. } = *request;
        let position = self.holders.iter().position(|holder| holder.worker == worker);
        let previous = position.map(|position| self.holders.swap_remove(position).partitions);
        let granted = renewed.has.as_ref().map(|granted| granted.partitions.clone());
        let partitions = granted.or(previous).unwrap_or_default();
        // Compare only with leases of the same era. Leases from before a data loss are covered by
        // the `claims` check.
        for other in
            self.holders.iter().filter(|other| other.era == era && received < other.expires)
        {
            let both = partitions.intersection(&other.partitions);
            if !both.is_empty() {
                return Err(format!(
                    "no grant of partitions {both}, which worker {} still owns",
                    other.worker
                ));
            }
        }
        let expires = sent.saturating_add(self.lease_length);
        self.holders.push(Holder { worker, era, partitions, answer: renewed.number, expires });
        Ok(())
    }
}
