//! The cached owner of each partition.
//!
//! Each view replaces the cache, except after the store has lost its data. The workers then still
//! hold their leases and serve requests, but the view does not list their partitions or addresses
//! yet. The cache keeps the partitions and addresses that it already knew, so that requests can
//! still be forwarded.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
#[cfg(not(target_has_atomic = "ptr"))]
use alloc::rc::Rc as Arc;
use alloc::string::String;
#[cfg(target_has_atomic = "ptr")]
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use crate::partitions::placement::Note;
use crate::partitions::{PartitionSet, Phase, View, WorkerView};
use crate::worker_id::WorkerId;

/// A worker that a lookup has returned as the owner of a partition. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Peer(Arc<PeerDetails>);

#[derive(PartialEq, Eq)]
struct PeerDetails {
    id: WorkerId,
    address: Option<String>,
}

impl Peer {
    /// Returns the worker's id. A restarted process has a new one.
    pub fn id(&self) -> WorkerId {
        self.0.id
    }

    /// Returns the worker's address. It is `None` if the worker has none, or has joined a moment
    /// ago and not yet published it.
    ///
    /// A new worker publishes its address right after its first renewal. If that renewal already
    /// grants it partitions, the store lists it as an owner without an address for one round trip.
    pub fn address(&self) -> Option<&str> {
        self.0.address.as_deref()
    }

    /// Creates a peer from a worker in the view. `known` is the same worker's entry in the previous
    /// cache. If the store has lost the published address, the address in `known` is used, which is
    /// safe because a worker's address never changes.
    fn new(worker: &WorkerView, known: Option<&Self>) -> Self {
        let published = worker.note.as_ref().and_then(|note| Note::decode(note.text()).address);
        let address = published.or_else(|| known?.address().map(str::to_owned));
        Self(Arc::new(PeerDetails { id: worker.id, address }))
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer").field("id", &self.id()).field("address", &self.address()).finish()
    }
}

/// The other workers that own partitions, as of the latest view.
#[derive(Default, Debug)]
pub(super) struct CachedOwners {
    /// The owner of each partition, or `None` if no other worker owns it. Empty before the first
    /// view, and if the group has expired, has moved or does not exist.
    by_partition: Vec<Option<Peer>>,
    /// Whether the latest view showed no other worker that could take a partition, or the group
    /// does not exist.
    is_alone: bool,
    /// How many workers the latest view listed, including standbys and leaving workers. Used to
    /// estimate how costly the view is to read.
    worker_count: usize,
}

impl CachedOwners {
    /// Returns the cache for a group that does not exist. It has no owners, and no other worker
    /// that could take a partition.
    pub(super) fn without_group() -> Self {
        Self { is_alone: true, ..Self::default() }
    }

    /// Returns the number of partitions of the cached group, or `None` if there is no group.
    pub(super) fn partition_count(&self) -> Option<u32> {
        u32::try_from(self.by_partition.len()).ok().filter(|&count| count > 0)
    }

    pub(super) fn get(&self, partition: u32) -> Option<&Peer> {
        self.by_partition.get(partition as usize)?.as_ref()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.is_alone
    }

    pub(super) fn worker_count(&self) -> usize {
        self.worker_count
    }

    /// Replaces the cache with the owners in a view. Leaves out the `local` worker, because only
    /// its lease can say what it owns.
    ///
    /// `are_recent` says whether the cached owners may still hold their leases. If so, a partition
    /// whose owner the store has forgotten keeps its cached owner.
    pub(super) fn apply(&mut self, view: &View, local: WorkerId, are_recent: bool) {
        let is_successor =
            |worker: &WorkerView| worker.id != local && worker.phase != Phase::Leaving;
        // A *successor* is another worker that could take a partition. That includes a worker that
        // is refused because its parameters differ, since it takes over once this group ends. The
        // workers of an expired group do not count: that group has been idle for so long that they
        // own nothing.
        let has_successor = view.workers.iter().any(is_successor) || !view.refused.is_empty();
        self.is_alone = view.has_expired() || !has_successor;
        self.worker_count = view.workers.len();
        if view.has_expired() {
            self.by_partition.clear();
            return;
        }
        let known: BTreeMap<_, _> =
            self.by_partition.iter().flatten().map(|peer| (peer.id(), peer)).collect();
        // A partition is a `u16`. The limit keeps a corrupt view from causing a huge allocation.
        let count = view.terms.partitions.min(1 << u16::BITS) as usize;
        let mut owners = vec![None; count];
        let mut assign = |partition: u16, owner: Option<&Peer>| {
            if let Some(entry) = owners.get_mut(usize::from(partition)) {
                *entry = owner.cloned();
            }
        };
        if are_recent && count == self.by_partition.len() {
            // After data loss, the store does not know who owns these partitions. The leases
            // outlive the loss, so the previous owners are about to claim them again.
            for partition in view.unknown.iter() {
                assign(partition, self.get(partition.into()));
            }
        }
        for worker in view.workers.iter().filter(|worker| worker.id != local) {
            let peer = Peer::new(worker, known.get(&worker.id).copied());
            for partition in worker.partitions.iter() {
                assign(partition, Some(&peer));
            }
        }
        self.by_partition = owners;
    }

    /// Applies the changes since the previous view. `workers` is the size of the whole group.
    pub(super) fn apply_changes(&mut self, changes: &View, workers: u32, local: WorkerId) {
        self.is_alone = false;
        self.worker_count = workers as usize;
        self.assign(&changes.free, None);
        for worker in &changes.workers {
            let cached = |partition: u16| self.get(partition.into());
            let known =
                worker.partitions.iter().filter_map(cached).find(|peer| peer.id() == worker.id);
            let peer = if worker.id == local { None } else { Some(Peer::new(worker, known)) };
            self.assign(&worker.partitions, peer.as_ref());
        }
    }

    /// Returns whether another owner has the address that this worker has published.
    pub(super) fn has_other_at_address_of(&self, worker: &WorkerView) -> bool {
        let peer = Peer::new(worker, None);
        let is_other = |other: &Peer| other.id() != peer.id() && other.address() == peer.address();
        peer.address().is_some() && self.by_partition.iter().flatten().any(is_other)
    }

    fn assign(&mut self, partitions: &PartitionSet, owner: Option<&Peer>) {
        for partition in partitions.iter() {
            if let Some(entry) = self.by_partition.get_mut(usize::from(partition)) {
                *entry = owner.cloned();
            }
        }
    }
}
