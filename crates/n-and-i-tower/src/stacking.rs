//! Lets the layers of several groups be stacked on one service, each with its own requests.
//!
//! A request for the inner layer's worker passes the outer layer first, which refuses requests for
//! other workers. It cannot pass all of those on: if no layer is inside, a handler would run a
//! request that was meant for another process. And a layer cannot see what it wraps. So all layers
//! of a process are listed here. Worker ids are random, so a request that names the worker of one
//! of them has reached the right process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use n_and_i::WorkerId;

use crate::source::Locate;

/// The references are weak, so that the list keeps no worker's state alive.
static SOURCES: Mutex<Vec<Weak<dyn Locate>>> = Mutex::new(Vec::new());

/// Lists a new layer until its last clone and its last service are dropped.
pub(crate) fn register(source: &Arc<dyn Locate>) {
    let mut sources = lock();
    sources.retain(|source| source.strong_count() > 0);
    sources.push(Arc::downgrade(source));
}

/// Returns whether `worker` has a layer in this process.
pub(crate) fn has_layer(worker: WorkerId) -> bool {
    // Copy the list, so that no worker is locked or dropped while the list's lock is held.
    let sources: Vec<_> = lock().iter().filter_map(Weak::upgrade).collect();
    sources.iter().any(|source| source.handle().worker_id() == Some(worker))
}

fn lock() -> MutexGuard<'static, Vec<Weak<dyn Locate>>> {
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner)
}
