//! Finds out whether the two ends of a move are in fact the same place.

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{Answer, Era, Request, Says};

use super::Stores;
use crate::config::Group;
use crate::log_target::TARGET;
use crate::registry::{LeaseStore, RegistrationError, random};

impl<R: LeaseStore, O: LeaseStore> Stores<R, O> {
    /// Returns whether the old and the new location are the same store, name and prefix. If so, the
    /// worker must not take a guard, because the guard would block the very group that the worker
    /// wants to join.
    pub(super) async fn is_same_place(
        &self,
        group: &Group,
        old: &Group,
        worker: WorkerId,
    ) -> Result<bool, RegistrationError> {
        if old.tag() != group.tag() || !self.is_same_store(group, worker).await? {
            return Ok(false);
        }
        let name = group.name();
        let registry = O::KIND;
        tracing::warn!(target: TARGET, group = name, registry, "group has not moved");
        Ok(true)
    }

    /// Returns whether both registries are connected to the same store.
    ///
    /// To find out, this creates a *scratch group*, a throwaway group with a random name, through
    /// the new registry, and looks for it through the old registry. The scratch group expires by
    /// itself.
    ///
    /// Comparing existing data would not do, because the new server may be a copy of the old one.
    pub(super) async fn is_same_store(
        &self,
        group: &Group,
        worker: WorkerId,
    ) -> Result<bool, RegistrationError> {
        let scratch = group.scratch(random()?);
        // An era records which worker started it. Query the old registry under a different id, so
        // that it can report an era started by `worker` only if the request to the new registry
        // created that era.
        let other = WorkerId::from_u128(!worker.as_u128());
        let compare = async {
            let created = era_of(&self.new, &scratch, worker).await?;
            let found = era_of(&self.old, &scratch, other).await?;
            if found.is_some_and(|era| era == Era::new(worker, era.at)) {
                return Ok(true);
            }
            // A single store that lost its data between the two requests would look like two
            // stores. To rule that out, check that the new registry still has the scratch group
            // from the first request.
            if era_of(&self.new, &scratch, worker).await? != created {
                let text = "the new registry lost its data while it was compared with the old one";
                return Err(RegistrationError::NotExecuted(text.into()));
            }
            Ok(false)
        };
        match compare.await {
            // The store's permissions may forbid the scratch key, or the new store may serve only
            // pairs. Assume two stores then: that keeps the guard, which is always safe.
            Err(RegistrationError::Configuration(_)) => Ok(false),
            result => result,
        }
    }
}

/// Returns the era of a scratch group's lease table, which says who created the table and when.
/// Creates the table if necessary.
///
/// The request does not specify an era, so the table grants nothing and replies with its current
/// era. Any other reply results in `None`.
pub(super) async fn era_of(
    registry: &impl LeaseStore,
    scratch: &Group,
    worker: WorkerId,
) -> Result<Option<Era>, RegistrationError> {
    match registry.execute(scratch, Request::new(worker, Says::Leaves)).await? {
        Answer::NewEra { era, .. } => Ok(Some(era)),
        _ => Ok(None),
    }
}
