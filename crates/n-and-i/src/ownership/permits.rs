//! The requests that a worker is serving, which delay the release of their partitions.

use n_and_i_core::Instant;
use n_and_i_core::partitions::PartitionSet;
use slab::Slab;

use super::drain::MovingDeadline;

type Lease = super::lease::Lease<()>;

/// The partition and the lease of each permit. It allocates only at a new peak of concurrent permits.
#[derive(Default)]
pub(crate) struct Permits(Slab<(i32, Lease)>);

impl Permits {
    pub(crate) fn insert(&mut self, partition: i32, lease: Lease) -> usize {
        self.0.insert((partition, lease))
    }

    pub(crate) fn get(&self, slot: usize) -> &Lease {
        &self.0[slot].1
    }

    pub(crate) fn remove(&mut self, slot: usize) -> Lease {
        self.0.remove(slot).1
    }

    /// Returns the partitions of the permits that predate the `current` lease, and may still finish.
    pub(crate) fn draining(&self, now: Instant, current: Option<&Lease>) -> PartitionSet {
        let permits = self.0.iter().map(|(_, permit)| permit);
        permits
            .filter(|(_, lease)| current.is_none_or(|current| !current.is(lease)))
            .filter(|(_, lease)| now < lease.drain_deadline().get())
            .filter_map(|(partition, _)| u16::try_from(*partition).ok())
            .collect()
    }
}
