//! The worker's interface for owner lookups.
//!
//! A request for a key must reach the worker that owns the key's partition. Whether this worker is
//! the owner is decided only by its lease. Other owners are looked up in a cached copy of the
//! store's list, which may be outdated. An outdated answer is safe, because the worker that
//! receives the request checks its own lease.

use super::Worker;
use super::directory::{Lookup, Peer, Ticket};
use super::holds::Hold;
use crate::time::Instant;

/// The owner of a partition, from [`Worker::owner_of`].
#[derive(Debug)]
pub enum Owner {
    /// This worker owns the partition. The lookup has begun a hold, which keeps the partition from
    /// moving. Serve the request under this hold, check [`may_finish`](Worker::may_finish) before a
    /// side effect, and then [end the hold](Worker::end_hold).
    ///
    /// The pattern `Owner::Local(_)` drops the hold without ending it, which delays the partition's
    /// next move by the whole drain timeout.
    Local(Hold),
    /// Another worker owned the partition recently. This is only a hint, so the worker that
    /// receives the forwarded request must look the owner up too.
    Remote(Peer),
    /// The owner is not known, because the cache is empty or the partition is passing from one
    /// owner to the next. Retry after [`Output::OwnersRefreshed`](super::Output::OwnersRefreshed).
    ///
    /// A lookup also returns this if the group has no such partition, or if the running group has a
    /// different partition count from this worker. Use [`Worker::cached_owner`] to distinguish
    /// these cases.
    Unknown,
}

impl Worker {
    /// Returns the owner of a partition. The worker checks its own lease first, and then its cache
    /// of the other owners. Poll the outputs afterwards, because a lookup may start a refresh of
    /// that cache.
    pub fn owner_of(&mut self, now: Instant, partition: u16) -> Owner {
        // Start filling the cache even if this partition is local. The next lookup may be for a
        // remote partition, and the store may be unreachable by then.
        self.directory.handle_first_use();
        if let Some(hold) = self.begin_hold(now, partition) {
            return Owner::Local(hold);
        }
        let lookup = self.cached_owner(now, partition.into(), self.terms().partitions);
        lookup.owner.map_or(Owner::Unknown, Owner::Remote)
    }

    /// Looks up a partition's owner in the cache only, so the result is never this worker. `count`
    /// is the number of partitions that you used to compute `partition` from its key.
    ///
    /// Unlike [`owner_of`](Self::owner_of), this method also reports why no owner was found, and
    /// whether to wait for a refresh. Like `owner_of`, it may start a refresh.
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

    /// Returns whether the latest refresh showed no other worker that could take a partition.
    ///
    /// If this worker stops while it is alone, its partitions get no new owner, so requests should
    /// fail instead of waiting for one.
    pub fn is_alone(&self) -> bool {
        self.directory.is_alone()
    }

    /// Returns whether a refresh has been requested and has not started yet.
    ///
    /// If you look up owners on a different thread from the loop that polls the outputs, call this
    /// before and after each lookup. You need to wake that loop only if the result has changed from
    /// `false` to `true`.
    pub fn wants_refresh(&self) -> bool {
        self.directory.must_refresh()
    }

    /// Returns whether the worker keeps its cache of owners current, which it does from the first
    /// lookup on.
    ///
    /// If so, the process is routing requests, and may still need lookups for a moment after the
    /// worker has stopped.
    pub fn caches_owners(&self) -> bool {
        self.directory.is_in_use()
    }
}
