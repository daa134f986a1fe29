//! Owner lookups during a move. The core's `Locator` decides which registry answers.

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

    /// A gateway may outlive the old server, so a silent one must leave time to ask the new registry. The limit applies
    /// only to the version, because a large view may take longer.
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
