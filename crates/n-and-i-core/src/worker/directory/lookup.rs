//! The answer of the cache.

use super::owners::Peer;
use super::schedule::Ticket;

/// What the cache knows about a partition, from
/// [`cached_owner`](crate::partitions::Worker::cached_owner).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Lookup {
    /// The other worker that owned the partition recently.
    pub owner: Result<Peer, Miss>,
    /// Set if the cache is empty or older than a lease, and the store is not known to be down. Wait
    /// for this refresh, for at most [`MAX_WAIT`](super::MAX_WAIT), and look the partition up
    /// again.
    pub refresh: Option<Ticket>,
}

/// Why the cache names no owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Miss {
    /// No refresh has succeeded yet.
    NoView,
    /// No other worker owns the partition.
    Unassigned,
    /// The running group has this many partitions, as during a change of parameters. Compute the
    /// key's partition for that count, and look it up again.
    OtherCount(u32),
    /// The partition is not below the count.
    OutOfRange,
}
