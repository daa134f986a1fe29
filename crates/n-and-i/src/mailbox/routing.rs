//! The mailbox's part in owner lookups. Permits share the lease's lock, so none is issued after a revocation.

use std::sync::Arc;

use n_and_i_core::Instant;
use n_and_i_core::partitions::PartitionSet;

use super::{Lease, Mailbox, State, wake};
use crate::lookup::{Directory, OpenDirectory};
use crate::ownership::Permits;
use crate::runtime::Time;

/// Exists once a worker has an address or has looked up an owner.
pub(super) struct Routing {
    directory: OpenDirectory,
    /// The side loop's end of the directory, until the driver takes it.
    unserved: Option<OpenDirectory>,
    permits: Permits,
    has_issued_permit: bool,
}

pub(crate) enum Route {
    /// The slot of a new permit, which the caller must return.
    Local(usize),
    Elsewhere(Arc<Directory>),
}

impl Mailbox {
    /// Returns the directory, which is created on first use.
    pub(crate) fn open_directory(&self) -> Arc<Directory> {
        let mut state = self.lock();
        if let Some(routing) = state.routing() {
            return Arc::clone(&routing.directory.0);
        }
        let directory = Directory::new(self.group.clone(), self.time.clone());
        let open = || OpenDirectory(Arc::clone(&directory));
        // Without a driver, this end is dropped, which closes the directory.
        let unserved = Some(open()).filter(|_| !state.finished);
        let routing = Routing {
            directory: open(),
            unserved,
            permits: Permits::default(),
            has_issued_permit: false,
        };
        state.extras.get_or_insert_default().routing = Some(routing);
        wake(state.driver.take(), state);
        directory
    }

    /// Hands a new directory to the driver, once.
    pub(crate) fn take_directory(&self) -> Option<OpenDirectory> {
        self.lock().routing()?.unserved.take()
    }

    /// Issues a permit if the worker's live lease covers the partition.
    pub(crate) fn route(&self, now: Instant, partition: i32) -> Route {
        let mut state = self.lock();
        let lease = state.lease.as_ref().filter(|lease| {
            lease.has_renewable_drain()
                && lease.tasks().contains_partition(partition)
                && now < lease.ends()
        });
        let lease = lease.cloned();
        let Some(routing) = state.routing() else {
            drop(state);
            self.open_directory();
            return self.route(now, partition);
        };
        let Some(lease) = lease else { return Route::Elsewhere(Arc::clone(&routing.directory.0)) };
        let slot = routing.permits.insert(partition, lease);
        if !std::mem::replace(&mut routing.has_issued_permit, true) {
            drop(state);
            // The next key may be remote, and the registry may be unreachable by then.
            self.open_directory().handle_first_use();
        }
        Route::Local(slot)
    }

    /// Returns the lease under which a permit was issued.
    pub(crate) fn lease_of_permit(&self, slot: usize) -> Lease {
        self.lock().routing().expect("a permit was issued").permits.get(slot).clone()
    }

    /// Returns the token of the partition task, if one may be working on this partition.
    pub(crate) fn token_of_task(&self, partition: i32) -> Option<i64> {
        let life = self.lock().running.as_ref()?.life(partition)?;
        life.token_in_use()
    }

    /// Removes a permit, and wakes the driver if it may be waiting for that.
    pub(crate) fn return_permit(&self, slot: usize) {
        let mut state = self.lock();
        let Some(routing) = state.routing() else { return };
        let lease = routing.permits.remove(slot);
        if state.lease.as_ref().is_none_or(|current| !current.is(&lease)) {
            wake(state.driver.take(), state);
        }
    }
}

impl State {
    fn routing(&mut self) -> Option<&mut Routing> {
        self.extras.as_mut()?.routing.as_mut()
    }

    /// Returns the partitions on which requests are still being served under an earlier lease.
    pub(super) fn draining_permits(&self, time: &Time) -> PartitionSet {
        let routing = self.extras.as_ref().and_then(|extras| extras.routing.as_ref());
        routing
            .map(|routing| routing.permits.draining(time.now(), self.lease.as_ref()))
            .unwrap_or_default()
    }
}
