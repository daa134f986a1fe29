//! Makes sure that a move names the place where the old group runs.
//!
//! A guard in any other place would keep no old worker out, so every task would have two owners.
//! A worker therefore takes no guard until it has seen the old group, or other new workers' guards.
//!
//! A store forgets both within a few intervals, so after a longer outage of all workers, a right
//! move would look like a wrong one. For that case, each worker leaves a *record* of its success.
//! The record is in the new place. In the old place, it would be lost with the old server, and it
//! would also admit a later move that names that place by mistake.

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{ViewReply, ViewRequest};

use super::Stores;
use super::comparison::era_of;
use crate::config::Group;
use crate::registry::{LeaseStore, RegistrationError};

impl<R: LeaseStore, O: LeaseStore> Stores<R, O> {
    /// Fails unless the old place has a group, or the new place has a record. This only reads, so a
    /// failed search cannot become evidence for the next worker.
    pub(super) async fn find_old_group(&self, group: &Group) -> Result<(), RegistrationError> {
        let old = self.old_group(group)?;
        if may_exist(&self.old, &old).await?
            || may_exist(&self.new, &group.record_of_move()).await?
        {
            return Ok(());
        }
        let text = format!(
            "`moved_from` finds no group {:?} with the prefix {:?}: correct the old server, \
             `with_old_name` or `with_old_prefix`. If no old worker runs, remove `moved_from` (for \
             exec, these are the options --moved-from-name, --moved-from-prefix and --moved-from)",
            old.name(),
            old.prefix()
        );
        Err(RegistrationError::Configuration(text.into()))
    }

    /// Creates the record, or postpones its expiry.
    pub(super) async fn write_record(
        &self,
        group: &Group,
        worker: WorkerId,
    ) -> Result<(), RegistrationError> {
        match era_of(&self.new, &group.record_of_move(), worker).await {
            // The store's permissions may forbid the record. The move is safe without it.
            Ok(_) | Err(RegistrationError::Configuration(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Returns false only if the store shows that it has no such group.
async fn may_exist(store: &impl LeaseStore, group: &Group) -> Result<bool, RegistrationError> {
    match store.execute_view(group, ViewRequest::Version).await {
        Ok(reply) => Ok(reply != ViewReply::NoGroup),
        // A store without a view cannot show the group, and a right move must still finish.
        Err(RegistrationError::NoView { .. }) => Ok(true),
        Err(error) => Err(error),
    }
}
