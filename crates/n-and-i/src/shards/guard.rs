//! The only way to a partition's state.

use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use event_listener::Event;

use super::error::ShardError;
use crate::config::Key;
use crate::ownership::{DrainWindow, Partition};
use crate::reports::Load;
use crate::runtime::poll_while;

/// A guard on the state of one partition, from [`Shards::local`](super::Shards::local). Thread-safe and cheap to clone.
///
/// The final save waits for it, for at most half of the drain timeout. So hold it for one request, and let a longer
/// one end on [`revoked`](Shard::revoked).
#[must_use = "a guard does nothing by itself"]
#[doc(alias = "guard")]
pub struct Shard<S> {
    tenure: Arc<Tenure<S>>,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Request,
    /// Given to `save`, which must read the state after the requests' guards have expired.
    Save,
}

impl<S> Shard<S> {
    /// Runs `access` on the state, unless the guard has expired. Whatever it writes is part of the final save.
    ///
    /// It holds the partition's lock meanwhile, so keep it short, and do not call `with` inside it. If `access` panics,
    /// the state is served and saved as it was left.
    ///
    /// # Errors
    /// [`ShardError::Expired`] if the final save has begun, or another worker may own the partition.
    pub fn with<T>(&self, access: impl FnOnce(&mut S) -> T) -> Result<T, ShardError> {
        let mut contents = self.tenure.lock();
        // Read the clock under the lock, because the process may have been frozen while it waited.
        let may_access =
            (self.role == Role::Save || !contents.is_sealed) && self.tenure.window.is_open();
        match &mut contents.state {
            Some(state) if may_access => Ok(access(state)),
            _ => Err(ShardError::Expired { partition: self.partition() }),
        }
    }

    /// Returns the partition's number.
    pub fn partition(&self) -> i32 {
        self.tenure.partition()
    }

    /// Returns whether the key belongs to this guard's partition. Does not check that the guard is
    /// still valid.
    ///
    /// Check every key that did not select the guard, such as one in a request's body. Otherwise
    /// the handler writes to a key of another owner, and with the wrong partition's fencing token.
    pub fn owns<Kind>(&self, key: &(impl Key<Kind> + ?Sized)) -> bool {
        let partition = &self.tenure.partition;
        key.partition_among(partition.count()) == partition.number()
    }

    /// Returns the fencing token. It is [that of the partition's task](Partition::token), and never changes.
    #[doc(alias = "fencing_token")]
    pub fn token(&self) -> i64 {
        self.tenure.token
    }

    /// Returns the [generation of the partition's task](Partition::generation), which never changes.
    pub fn generation(&self) -> i64 {
        self.tenure.partition.generation()
    }

    /// Adds to the partition's load, like [`Partition::record_load`].
    pub fn record_load(&self, load: impl Load) {
        self.tenure.partition.record_load(load);
    }

    /// Completes when the partition is revoked or its lease expires. A stream should then end, and drop its guard.
    ///
    /// The future is cancel safe, and does not count as a guard.
    pub fn revoked(&self) -> impl Future<Output = ()> + Send + use<S> {
        self.tenure.partition.ended()
    }
}

impl<S> Clone for Shard<S> {
    fn clone(&self) -> Self {
        self.tenure.guard(self.role)
    }
}

impl<S> Drop for Shard<S> {
    fn drop(&mut self) {
        if self.role == Role::Request && self.tenure.guards.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.tenure.unguarded.notify(usize::MAX);
        }
    }
}

impl<S> fmt::Debug for Shard<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shard").field("partition", &self.partition()).finish_non_exhaustive()
    }
}

/// A partition's state from its load to its final save.
pub(super) struct Tenure<S> {
    pub(super) partition: Partition,
    /// Closed for good once another worker may have owned the partition.
    pub(super) window: DrainWindow,
    pub(super) token: i64,
    contents: Mutex<Contents<S>>,
    /// How many guards of requests exist.
    guards: AtomicUsize,
    unguarded: Event,
}

struct Contents<S> {
    /// `None` after the tenure, although guards may be left.
    state: Option<S>,
    /// Whether the guards of requests have expired.
    is_sealed: bool,
}

impl<S> Tenure<S> {
    /// Returns `None` unless the partition is live, and no other worker can have owned it since its task started.
    pub(super) fn begin(partition: &Partition, state: S) -> Option<Arc<Self>> {
        let (partition, window) = (partition.clone(), partition.first_drain_window());
        let token = partition.token();
        (partition.is_live() && window.is_open()).then(|| {
            let contents = Mutex::new(Contents { state: Some(state), is_sealed: false });
            let (guards, unguarded) = (AtomicUsize::new(0), Event::new());
            Arc::new(Self { partition, window, token, contents, guards, unguarded })
        })
    }

    pub(super) fn partition(&self) -> i32 {
        self.partition.number()
    }

    pub(super) fn has_same_task(&self, other: &Self) -> bool {
        Arc::ptr_eq(self.partition.life(), other.partition.life())
    }

    /// Returns a guard for a request, if the partition is live.
    pub(super) fn enter(self: &Arc<Self>) -> Option<Shard<S>> {
        // Count the guard first, so that the final save cannot miss one that was issued just before the revocation.
        let shard = self.guard(Role::Request);
        // Once this handle has seen a lapse, the partition is never live again.
        self.partition.is_live().then_some(shard)
    }

    pub(super) fn guard_for_save(self: &Arc<Self>) -> Shard<S> {
        self.guard(Role::Save)
    }

    /// Completes when no request has a guard.
    pub(super) async fn unguarded(&self) {
        let (mut listener, is_guarded) = (None, || self.guards.load(Ordering::SeqCst) > 0);
        poll_fn(|cx| poll_while(cx, &self.unguarded, &mut listener, is_guarded)).await;
    }

    /// Makes the guards of requests expire. Returns how many were left.
    pub(super) fn seal(&self) -> usize {
        self.lock().is_sealed = true;
        self.guards.load(Ordering::SeqCst)
    }

    /// Drops the state, even if guards are left.
    pub(super) fn end(&self) {
        let state = self.lock().state.take();
        // The destructor is the user's code, so it runs outside the lock.
        drop(state);
    }

    fn guard(self: &Arc<Self>, role: Role) -> Shard<S> {
        self.guards.fetch_add((role == Role::Request).into(), Ordering::SeqCst);
        Shard { tenure: Arc::clone(self), role }
    }

    fn lock(&self) -> MutexGuard<'_, Contents<S>> {
        // After a handler's panic, the state still has the acknowledged writes of all others.
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
