//! The outcome of the worker's latest requests, for health checks.

use std::num::NonZeroU32;
use std::sync::Arc;

use n_and_i_core::Instant;

use super::{Drain, Lease, Mailbox};
use crate::registry::RegistrationError;

/// A consistent snapshot of the mailbox.
pub(crate) struct Vitals {
    pub(crate) lease: Option<Lease>,
    pub(crate) renewed_at: Option<Instant>,
    pub(crate) members: Option<u32>,
    pub(crate) error: Option<Arc<RegistrationError>>,
    pub(crate) is_stopping: bool,
    pub(crate) is_stopped: bool,
    pub(crate) has_lease_table: bool,
    pub(crate) drain: Drain,
}

impl Mailbox {
    /// Records a successful renewal, and clears the error.
    pub(crate) fn set_renewed(&self, members: Option<u32>) {
        let (now, mut state) = (self.time.now(), self.lock());
        (state.has_renewed, state.renewed_at) = (true, now);
        state.members = members.and_then(NonZeroU32::new);
        // The error's destructor is foreign code.
        let replaced = state.error.take();
        drop(state);
        drop(replaced);
    }

    /// Records a failed request.
    pub(crate) fn set_error(&self, error: Arc<RegistrationError>) {
        let replaced = self.lock().error.replace(error);
        drop(replaced);
    }

    /// The error of the latest request, if it failed.
    pub(crate) fn error(&self) -> Option<Arc<RegistrationError>> {
        self.lock().error.clone()
    }

    pub(crate) fn vitals(&self) -> Vitals {
        let state = self.lock();
        let extras = state.extras.as_ref();
        Vitals {
            lease: state.lease.clone(),
            renewed_at: state.has_renewed.then_some(state.renewed_at),
            members: state.members.map(NonZeroU32::get),
            error: state.error.clone(),
            is_stopping: state.command.is_some(),
            is_stopped: state.finished,
            has_lease_table: self.group.partitions().is_some()
                && extras.is_none_or(|extras| !extras.is_legacy),
            drain: extras.map(|extras| extras.drain).unwrap_or_default(),
        }
    }
}
