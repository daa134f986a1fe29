//! Why state cannot be reached or was not saved.

use std::io;

/// An error of [`Shards`](super::Shards) or of a [`Shard`](super::Shard).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    /// This worker has no live lease on the key's partition. Nothing ran, so forward the request to
    /// the owner.
    #[error("this worker does not own partition {partition}")]
    NotOwner {
        /// The key's partition.
        partition: i32,
    },
    /// This worker owns the partition, but the request has waited 30 seconds for the partition's
    /// task to load its state and call `serve`. Nothing ran.
    #[error(
        "partition {partition} is still not loaded after 30 s: its task must load the state and \
         pass it to `Shards::serve`"
    )]
    NotLoaded {
        /// The key's partition.
        partition: i32,
    },
    /// The guard is no longer valid: the final save has begun, or another worker may own the
    /// partition. The closure of `with` did not run. Fail the request.
    #[error("the guard on partition {partition} has expired")]
    Expired {
        /// The guard's partition.
        partition: i32,
    },
    /// A save was cancelled because it took too long. If `serve` returns this error, writes may
    /// have been lost.
    #[error(
        "saving partition {partition} timed out: see `Shards::with_save_timeout` and \
         `Config::with_time_to_finish`"
    )]
    SaveTimedOut {
        /// The partition.
        partition: i32,
    },
    /// A save panicked, and the panic hook has reported the panic. If `serve` returns this error,
    /// writes may have been lost.
    #[error("saving partition {partition} panicked")]
    SavePanicked {
        /// The partition.
        partition: i32,
    },
    /// `serve` was called with a partition that belongs to another worker, or that another call is
    /// already serving. The state that was passed to it has been dropped.
    #[error(
        "partition {partition} is already being served, or belongs to another worker: its task \
         must call `serve` only once, on the `Shards` or `KeyedState` of its own worker"
    )]
    NotServable {
        /// The partition.
        partition: i32,
    },
    /// The group has no partitions.
    #[error(
        "the group shares by pairs, but `Shards` needs partitions: use `Config::with_partitions`"
    )]
    Pairs,
    /// `with` was called inside another `with`, and would have deadlocked. Either both calls are on
    /// the same partition, or another thread is nesting calls on these partitions in the opposite
    /// order. The inner closure did not run.
    #[error(
        "a nested `Shard::with` on partition {partition} would deadlock: use a single call for \
         keys of the same partition (see `Shard::owns`), and do not nest calls for other keys"
    )]
    Nested {
        /// The partition of the inner call.
        partition: i32,
    },
}

impl From<ShardError> for io::Error {
    fn from(error: ShardError) -> Self {
        Self::other(error)
    }
}
