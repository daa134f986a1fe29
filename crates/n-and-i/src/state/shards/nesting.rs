//! Locks a partition's state, unless that would deadlock.
//!
//! The closure passed to [`Shard::with`](super::Shard::with) may call `with` on another guard. That
//! would deadlock if both guards are on the same partition, or if other threads nest the same
//! partitions in the opposite order.
//!
//! To detect this, each thread keeps a list of the locks that it holds. When a nested call has to
//! wait, it first checks that waiting would not close a cycle, and then publishes its list for
//! other threads to check against. Calls that are not nested cannot be part of a cycle, so they
//! touch no global state.

use std::cell::RefCell;
use std::sync::{Mutex, MutexGuard, TryLockError};

use crate::mutex::lock;

/// The address of a mutex, which cannot change while a thread holds it or waits for it.
type LockId = usize;

thread_local! {
    /// The locks that this thread holds through `with_lock`, the innermost last.
    static HELD: RefCell<Vec<LockId>> = const { RefCell::new(Vec::new()) };
}

/// The nested calls that are waiting, in all threads. They never form a cycle.
static WAITERS: Mutex<Vec<Waiter>> = Mutex::new(Vec::new());

/// A thread that waits for the lock `wanted`, while it holds the locks `held`.
#[derive(PartialEq, Clone)]
struct Waiter {
    held: Vec<LockId>,
    wanted: LockId,
}

/// Runs `access` under the lock. Returns `None` at once if waiting for the lock would deadlock.
pub(super) fn with_lock<C, T>(mutex: &Mutex<C>, access: impl FnOnce(&mut C) -> T) -> Option<T> {
    let id = std::ptr::from_ref(mutex).addr();
    let mut contents = match mutex.try_lock() {
        Ok(contents) => contents,
        Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
        Err(TryLockError::WouldBlock) => wait_for(mutex, id)?,
    };
    let _held = Held::begin(id);
    Some(access(&mut contents))
}

/// Waits for a mutex that is locked at present, whose id is `wanted`. Returns `None` instead if
/// that would deadlock.
fn wait_for<C>(mutex: &Mutex<C>, wanted: LockId) -> Option<MutexGuard<'_, C>> {
    let held = HELD.try_with(|held| held.borrow().clone()).unwrap_or_default();
    if held.is_empty() {
        return Some(lock(mutex));
    }
    let waiter = Waiter { held, wanted };
    let mut waiters = lock(&WAITERS);
    if waiter.closes_cycle(&waiters) {
        return None;
    }
    waiters.push(waiter.clone());
    drop(waiters);
    let contents = lock(mutex);
    lock(&WAITERS).retain(|other| *other != waiter);
    Some(contents)
}

impl Waiter {
    /// Returns whether this wait would deadlock.
    ///
    /// Starting at the wanted lock, it finds the waiter that holds that lock, then the lock which
    /// that waiter wants, and so on. If this chain reaches a lock that the current thread holds,
    /// the wait would deadlock.
    fn closes_cycle(&self, others: &[Self]) -> bool {
        let mut wanted = self.wanted;
        while !self.held.contains(&wanted) {
            match others.iter().find(|other| other.held.contains(&wanted)) {
                Some(holder) => wanted = holder.wanted,
                None => return false,
            }
        }
        true
    }
}

/// Lists a lock as held by this thread, until it is dropped.
struct Held;

impl Held {
    fn begin(id: LockId) -> Self {
        // This fails only while an exiting thread is destroying its thread-locals. The lock is then
        // missing from the list, which is better than a panic.
        HELD.try_with(|held| held.borrow_mut().push(id)).ok();
        Self
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        HELD.try_with(|held| held.borrow_mut().pop()).ok();
    }
}
