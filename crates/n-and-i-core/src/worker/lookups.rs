//! The worker's interface for owner lookups.
//!
//! A request for a key must reach the worker that owns the key's partition. Only the lease can say
//! that this worker is the owner. For the other workers there is a cache of the store's list of
//! owners, which may be outdated. A wrong hint is safe, because the receiver checks its own lease.

use super::Worker;
use super::directory::{Lookup, Peer, Ticket};
use super::holds::Hold;
use crate::time::Instant;

/// The owner of a partition, from [`Worker::owner_of`].
#[derive(Debug)]
pub enum Owner {
    /// This worker. The lookup has begun a hold, which keeps the partition from moving: serve the
    /// request under it, ask [`may_finish`](Worker::may_finish) before a side effect, and [end
    /// it](Worker::end_hold).
    ///
    /// The pattern `Owner::Local(_)` drops the hold without ending it, which delays the partition's
    /// next move by the whole drain timeout.
    Local(Hold),
    /// Another worker owned the partition recently. This is only a hint, so the worker that
    /// receives the forwarded request must look the owner up too.
    Remote(Peer),
    /// The cache is empty, or the partition is between two owners. Retry after
    /// [`Output::OwnersRefreshed`](super::Output::OwnersRefreshed).
    ///
    /// It is also the answer for a partition that the group does not have, and while the running
    /// group has another partition count than this worker. [`Worker::cached_owner`] tells these
    /// cases apart.
    Unknown,
}

impl Worker {
    /// Returns the owner of a partition, from the lease and a cache. Poll the outputs afterwards,
    /// because a lookup may start a refresh.
    pub fn owner_of(&mut self, now: Instant, partition: u16) -> Owner {
        // Fill the cache even if this partition is local. The next one may not be, and the store
        // may be unreachable by then.
        self.directory.handle_first_use();
        if let Some(hold) = self.begin_hold(now, partition) {
            return Owner::Local(hold);
        }
        let lookup = self.cached_owner(now, partition.into(), self.terms().partitions);
        lookup.owner.map_or(Owner::Unknown, Owner::Remote)
    }

    /// Looks a partition up in the cache alone, so it never names this worker. `count` is the
    /// number of partitions with which the caller has computed `partition` from its key.
    ///
    /// Unlike [`owner_of`](Self::owner_of), it tells why there is no owner, and whether to wait for
    /// a refresh. It may start a refresh too.
    pub fn cached_owner(&mut self, now: Instant, partition: u32, count: u32) -> Lookup {
        self.now = self.now.max(now);
        self.directory.look_up(self.now, partition, count)
    }

    /// Asks for a refresh of the cached owners. Call it when a forwarded request has not reached
    /// the owner. Refreshes are rate-limited.
    pub fn refresh_owners(&mut self, now: Instant) {
        self.begin_refresh(now);
    }

    /// Like [`refresh_owners`](Self::refresh_owners), and returns a ticket for the first refresh
    /// that starts after this call. Pass it to [`has_refreshed`](Self::has_refreshed).
    pub fn begin_refresh(&mut self, now: Instant) -> Ticket {
        self.now = self.now.max(now);
        self.directory.handle_miss()
    }

    /// Returns whether the refresh with this ticket has ended, successfully or not. Ask after each
    /// [`Output::OwnersRefreshed`](super::Output::OwnersRefreshed).
    pub fn has_refreshed(&self, refresh: Ticket) -> bool {
        self.directory.has_ended(refresh)
    }

    /// Returns whether the latest refresh showed no other worker that could take a partition. If
    /// this worker then stops, no new owner will come, so requests should fail instead of waiting
    /// for one.
    pub fn is_alone(&self) -> bool {
        self.directory.is_alone()
    }

    /// Returns whether a refresh waits to be started. If you look owners up on another thread, ask
    /// before and after the lookup. Wake the loop that polls the outputs only if the answer has
    /// turned true.
    pub fn wants_refresh(&self) -> bool {
        self.directory.must_refresh()
    }

    /// Returns whether anybody has looked an owner up, so that the worker keeps its cache current.
    /// If so, the process routes requests, and may need lookups for a moment after the worker has
    /// stopped.
    pub fn caches_owners(&self) -> bool {
        self.directory.is_in_use()
    }
}
