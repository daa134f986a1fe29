//! Owner lookups during a *move*: the migration of a group to another registry or name.
//!
//! Until the new workers take over, the owners are in the old registry, and afterwards in the new
//! one. So each lookup first asks the old registry, and the core's `Locator` decides from the reply
//! whether to return it or to ask the new registry.

use std::future::pending;
use std::pin::pin;

use futures_util::future::{Either, select};
use n_and_i_core::partitions::guard::Location;
use n_and_i_core::partitions::worker::MAX_WAIT;
use n_and_i_core::partitions::{ViewReply, ViewRequest};

use super::{Moved, lock};
use crate::config::Group;
use crate::registry::{RegistrationError, Registry};

impl<R: Registry, O: Registry> Moved<R, O> {
    /// Serves a lookup's request from the registry in which the owners are.
    pub(super) async fn look_up(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        let old = self.old_group(group)?;
        let reply = match self.may_reader_own(group) {
            Some(_) => self.old.view(&old, request.clone()).await,
            None => self.ask_old_as_gateway(&old, &request).await,
        };
        let is_waiting = self.may_reader_own(group) == Some(false);
        let location = {
            let mut locators = lock(&self.locators);
            let locator = locators.entry(group.tag().into()).or_default();
            locator.locate(group.terms().into(), reply.as_ref().ok(), is_waiting)
        };
        match location {
            Location::Old => reply,
            Location::New => self.new.view(group, request).await,
        }
    }

    /// Returns whether the worker that reads has taken over, or `None` if the reader is no worker.
    /// A view request names no worker, so the reader is recognized by its clock.
    fn may_reader_own(&self, group: &Group) -> Option<bool> {
        lock(&self.workers).values().find_map(|migration| {
            let migration = lock(migration);
            if migration.clock.is_same(&group.clock) {
                Some(migration.guard.may_own())
            } else {
                None
            }
        })
    }

    /// Reads from the old registry for a gateway, a reader that is no member of the group.
    ///
    /// A gateway may still run after the old server was shut down. A request that hangs there would
    /// use up the lookup's time, and the new registry would never be asked. So this first asks for
    /// the version with a short timeout. The view itself has none, because a large one may take
    /// longer.
    async fn ask_old_as_gateway(
        &self,
        old: &Group,
        request: &ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        let timeout = async {
            match old.clock.time() {
                Some(time) => time.sleep_for((old.interval() / 8).max(MAX_WAIT / 2)).await,
                None => pending().await,
            }
        };
        let version =
            match select(pin!(self.old.view(old, ViewRequest::Version)), pin!(timeout)).await {
                Either::Left((reply, _)) => reply?,
                Either::Right(_) => return Err(RegistrationError::NoAnswer),
            };
        if *request == ViewRequest::Version || version == ViewReply::NoGroup {
            return Ok(version);
        }
        self.old.view(old, request.clone()).await
    }
}
