//! Locking that ignores poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a panic has poisoned it.
///
/// The user's code runs under some of our locks, and a panic in it must not break other users of
/// the lock. For example, if one request handler panics, the shard that it used still holds the
/// writes of all other handlers. That shard must still be served and saved.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
