//! Decides under which partition a wrong filter is listed, as a pure state machine. The failure
//! concerns the whole worker, but only a partition's runner can list one.

use super::schedule::Batch;

/// Remembers where a wrong filter is listed.
#[derive(Default)]
pub(super) struct FilterListing {
    /// The partition whose runner lists the wrong filter as a failure.
    listed_under: Option<i32>,
}

impl FilterListing {
    /// Records that the test after a load of `loaded` has failed. Returns the partition under which
    /// to list the failure. That stays the same while the worker owns it, so that the failures are
    /// counted as consecutive.
    pub(super) fn handle_wrong(&mut self, loaded: &Batch, owned: &Batch) -> Option<i32> {
        let kept = self.listed_under.filter(|partition| owned.contains(partition));
        self.listed_under = kept.or(loaded.first().copied());
        self.listed_under
    }

    /// Records that a load of `loaded` has not shown the filter to be wrong. If that ends a listed
    /// failure, returns the partition under which it is listed.
    ///
    /// The load of a single other partition does not end the failure. Such a load often has no key
    /// to test, so frequent calls of `reload_key` would keep a wrong filter from being published.
    pub(super) fn handle_unconfirmed(&mut self, loaded: &Batch) -> Option<i32> {
        self.listed_under.take_if(|partition| loaded.len() > 1 || loaded.contains(partition))
    }
}
