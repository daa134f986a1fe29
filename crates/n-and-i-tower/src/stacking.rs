//! Allows the layers of several groups to be stacked on one service, where each layer handles its
//! own requests.
//!
//! A request that was forwarded to the inner layer's worker passes through the outer layer first,
//! and a layer normally refuses requests that are meant for other workers. It cannot simply pass
//! all such requests inward: if there is no inner layer, a handler would run a request that was
//! meant for another process. Nor can a layer see what it wraps.
//!
//! So this module keeps a list of all layers in the process. Worker ids are random, so if a request
//! names the worker of a listed layer, it has reached the right process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use n_and_i::WorkerId;

use crate::source::Locate;

static SOURCES: Mutex<Vec<Arc<dyn Locate>>> = Mutex::new(Vec::new());

/// Keeps a layer in the process-wide list until this is dropped.
///
/// A list of weak references would not work. A thread that reads the list would have to upgrade
/// them, and while it held them, a dropped layer would still appear listed to all other threads.
pub(crate) struct Listing(Arc<dyn Locate>);

impl Listing {
    pub(crate) fn new(source: &Arc<dyn Locate>) -> Self {
        lock().push(Arc::clone(source));
        Self(Arc::clone(source))
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        lock().retain(|source| !Arc::ptr_eq(source, &self.0));
    }
}

/// Returns whether `worker` has a layer in this process.
pub(crate) fn has_layer(worker: WorkerId) -> bool {
    // Copy the list, so that no worker is locked or dropped while the list's lock is held.
    let sources = lock().clone();
    sources.iter().any(|source| source.handle().worker_id() == Some(worker))
}

fn lock() -> MutexGuard<'static, Vec<Arc<dyn Locate>>> {
    SOURCES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use n_and_i::Config;
    use n_and_i_tokio::TestRegistry;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_of_the_layer_list_does_not_keep_a_dropped_layer_registered() {
        let peers = TestRegistry::new().discover(Config::partitioned("test", 1).unwrap()).unwrap();
        tokio::time::sleep(Config::RECOMMENDED_INTERVAL).await;
        let worker = peers.handle().worker_id().unwrap();
        let layer = crate::ForwardLayer::new(peers.handle(), |_| Some(0_u64));
        let clone = layer.clone();
        drop(layer);
        assert!(has_layer(worker));

        let _copy_of_another_thread = lock().clone();
        drop(clone);
        assert!(!has_layer(worker));
    }
}
