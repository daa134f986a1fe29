//! Connects the library's partition tasks to the machine.

use std::cell::{RefCell, RefMut};
use std::convert::Infallible;
use std::time::Duration;

use n_and_i::{Group, Handle, Instant, Partition, boot_time};
use tokio::sync::{Notify, oneshot};

use super::machine::{Grant, Machine};
use crate::exec::alarm::{earlier, kill_margin};
use crate::exec::crashes::Crashes;
use crate::exec::load::LoadReports;

/// The machine, shared by the partition tasks and the runner.
pub(super) struct Shared {
    machine: RefCell<Machine<Leased>>,
    pub(super) crashes: RefCell<Crashes>,
    pub(super) loads: RefCell<LoadReports>,
    /// Wakes the runner.
    pub(super) changed: Notify,
    kill_margin: Duration,
}

impl Shared {
    pub(super) fn new(group: &Group, handle: &Handle) -> Self {
        let drain_window = group.interval() / 4;
        Self {
            machine: RefCell::new(Machine::new(group.time_to_finish())),
            crashes: RefCell::new(Crashes::new(handle.clone())),
            loads: RefCell::new(LoadReports::new(handle.clone(), group.partitions().unwrap_or(0))),
            changed: Notify::new(),
            kill_margin: kill_margin(drain_window),
        }
    }

    pub(super) fn machine(&self) -> RefMut<'_, Machine<Leased>> {
        self.machine.borrow_mut()
    }

    /// Applies an input, and wakes the runner.
    pub(super) fn update(&self, input: impl FnOnce(&mut Machine<Leased>)) {
        input(&mut self.machine());
        self.changed.notify_one();
    }

    /// Completes once a shutdown is requested. Only the runner may wait here.
    pub(super) async fn stopping(&self) {
        while !self.machine().is_stopping() {
            self.changed.notified().await;
        }
    }

    /// The partition task. Returns when the machine releases the partition.
    pub(super) async fn hold(&self, partition: Partition) -> Result<(), Infallible> {
        let (number, ended) = (partition.number(), partition.ended());
        let (release, released) = oneshot::channel();
        let grant = Leased { partition, kill_margin: self.kill_margin, _release: release };
        let _guard = ExpiryGuard { shared: self, number };
        self.update(|machine| machine.handle_grant(number, grant));
        self.crashes.borrow_mut().add(number);
        ended.await;
        self.update(|machine| machine.handle_revocation(boot_time(), number));
        let Err(_dropped) = released.await;
        Ok(())
    }
}

/// Tells the machine when the library cancels a partition task.
struct ExpiryGuard<'a> {
    shared: &'a Shared,
    number: i32,
}

impl Drop for ExpiryGuard<'_> {
    fn drop(&mut self) {
        self.shared.crashes.borrow_mut().remove(self.number);
        self.shared.update(|machine| machine.handle_expiry(self.number));
    }
}

/// A leased partition. Dropping it ends the partition task.
pub(super) struct Leased {
    partition: Partition,
    kill_margin: Duration,
    _release: oneshot::Sender<Infallible>,
}

impl Grant for Leased {
    fn token(&self) -> i64 {
        self.partition.token()
    }

    fn is_live(&self) -> bool {
        self.partition.is_live()
    }

    fn deadline(&self) -> Instant {
        earlier(self.partition.drain_window().deadline(), self.kill_margin)
    }
}
