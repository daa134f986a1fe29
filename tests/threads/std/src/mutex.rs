//! Shuttle's `Mutex`, with an exception for the one lock that the driver's wakers take.
//!
//! Shuttle's `JoinHandle` and the `Shared` of `futures` call wakers under real locks. After a switch
//! there, the next task could block Shuttle's only thread. So by default, the wakers' lock is a real
//! one too. It is always free, because nothing under it allows a switch.

use std::any::type_name;
use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{LockResult, PoisonError, TryLockError, TryLockResult};

std::thread_local! {
    /// Set this to `Some(0)` to allow switches at the wakers' lock. It then counts the lock's uses.
    pub static SWITCHES_IN_WAKERS: Cell<Option<u64>> = const { Cell::new(None) };
}

#[derive(Default, Debug)]
pub struct Mutex<T> {
    scheduled: shuttle::sync::Mutex<()>,
    real: std::sync::Mutex<T>,
}

#[derive(Debug)]
pub struct MutexGuard<'a, T> {
    /// Comes first, so that it is unlocked before another task can run.
    real: std::sync::MutexGuard<'a, T>,
    _scheduled: Option<shuttle::sync::MutexGuard<'a, ()>>,
}

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self { scheduled: shuttle::sync::Mutex::new(()), real: std::sync::Mutex::new(value) }
    }

    pub fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        if type_name::<T>().ends_with("::wakers::Locked") {
            let Some(count) = SWITCHES_IN_WAKERS.get() else { return self.lock_real(None) };
            SWITCHES_IN_WAKERS.set(Some(count + 1));
        }
        self.lock_real(Some(self.scheduled.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    pub fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        let scheduled = match self.scheduled.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(TryLockError::WouldBlock),
        };
        Ok(self.lock_real(Some(scheduled))?)
    }

    fn lock_real<'a>(
        &'a self,
        scheduled: Option<shuttle::sync::MutexGuard<'a, ()>>,
    ) -> LockResult<MutexGuard<'a, T>> {
        let guard = |real| MutexGuard { real, _scheduled: scheduled };
        match self.real.lock() {
            Ok(real) => Ok(guard(real)),
            Err(poisoned) => Err(PoisonError::new(guard(poisoned.into_inner()))),
        }
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.real
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.real
    }
}
