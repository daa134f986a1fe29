//! The guard that requests and saves must use to access a partition's state.
//!
//! The tenure counts the guards that requests hold, so that the final save can wait for them.

use std::fmt;
use std::sync::Arc;

use super::error::ShardError;
use super::tenure::Tenure;
use crate::config::Key;
use crate::reports::Load;

/// A guard on the state of one partition, from [`Shards::local`](super::Shards::local). Thread-safe
/// and cheap to clone.
///
/// When the partition is revoked, its final save waits for the guard, for at most half of the drain
/// timeout. So hold a guard for one request only, and end a long request when
/// [`revoked`](Shard::revoked) completes.
#[must_use = "a guard does nothing by itself"]
#[doc(alias = "guard")]
pub struct Shard<S> {
    tenure: Arc<Tenure<S>>,
    role: Role,
}

/// Who holds a guard. Only guards held by requests are counted, and only they expire before the
/// final save.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Given to a request handler.
    Request,
    /// Given to the user's `save` closure, which must read the state after the requests' guards
    /// have expired.
    Save,
}

impl<S> Shard<S> {
    /// Creates a guard. If it is for a request, the tenure counts it until it is dropped.
    pub(super) fn new(tenure: &Arc<Tenure<S>>, role: Role) -> Self {
        if role == Role::Request {
            tenure.add_guard();
        }
        Self { tenure: Arc::clone(tenure), role }
    }

    /// Runs `access` on the state, unless the guard has expired. Whatever it writes is part of the
    /// final save.
    ///
    /// ```
    /// # use std::collections::HashMap;
    /// # use n_and_i::{ShardError, Shards};
    /// # async fn example(shards: Shards<HashMap<String, u64>>) -> Result<(), ShardError> {
    /// # let page = "/pricing";
    /// let shard = shards.local(page).await?;
    /// let count = shard.with(|views| {
    ///     let count = views.entry(page.to_owned()).or_default();
    ///     *count += 1;
    ///     *count
    /// })?;
    /// // Acknowledge the write only now that `with` has returned `Ok`.
    /// println!("{page} has {count} views");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The partition's state is locked while `access` runs, so keep the closure short. If `access`
    /// panics, the state is still served and saved, with whatever changes the closure had made.
    ///
    /// # Errors
    /// - [`ShardError::Expired`] if the final save has begun, or another worker may own the
    ///   partition.
    /// - [`ShardError::Nested`] if this call is inside another `with`, and would deadlock. That
    ///   happens if both guards are on the same partition, which two different keys may well be. So
    ///   check [`owns`](Shard::owns), and handle both keys in one call if it returns `true`. It
    ///   also happens if two threads nest calls on two partitions in opposite order, in which case
    ///   one of the threads gets this error.
    pub fn with<T>(&self, access: impl FnOnce(&mut S) -> T) -> Result<T, ShardError> {
        self.tenure.access(self.role, access)
    }

    /// Returns the partition's number.
    pub fn partition(&self) -> i32 {
        self.tenure.partition()
    }

    /// Returns whether the key belongs to this guard's partition. Does not check that the guard is
    /// still valid.
    ///
    /// Call this for every key other than the one that the guard was obtained for, such as a key in
    /// a request's body. Otherwise the handler may write to a key that another worker owns, and do
    /// so with the wrong partition's fencing token.
    #[must_use]
    pub fn owns<Kind>(&self, key: &(impl Key<Kind> + ?Sized)) -> bool {
        let partition = &self.tenure.partition;
        key.partition_among(partition.count()) == partition.number()
    }

    /// Returns the fencing token. It is [that of the partition's task](crate::Partition::token),
    /// and never changes.
    #[doc(alias = "fencing_token")]
    pub fn token(&self) -> i64 {
        self.tenure.partition.token()
    }

    /// Returns the [generation of the partition's task](crate::Partition::generation), which never
    /// changes for this guard. A task that restarts under the same lease has the same token, but a
    /// greater generation.
    pub fn generation(&self) -> i64 {
        self.tenure.partition.generation()
    }

    /// Adds to the partition's load, like
    /// [`Partition::record_load`](crate::Partition::record_load).
    pub fn record_load(&self, load: impl Load) {
        self.tenure.partition.record_load(load);
    }

    /// Completes when the partition is revoked or its lease expires. A long request, such as a
    /// stream, should then end and drop its guard, so that the final save can begin.
    ///
    /// The future is cancel safe, and does not count as a guard.
    pub fn revoked(&self) -> impl Future<Output = ()> + Send + use<S> {
        self.tenure.partition.ended()
    }
}

impl<S> Clone for Shard<S> {
    fn clone(&self) -> Self {
        Self::new(&self.tenure, self.role)
    }
}

impl<S> Drop for Shard<S> {
    fn drop(&mut self) {
        if self.role == Role::Request {
            self.tenure.remove_guard();
        }
    }
}

impl<S> fmt::Debug for Shard<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").field("partition", &self.partition()).finish_non_exhaustive()
    }
}
