//! What the worker knows of the registry's current era.
//!
//! A registry may not notice by itself that it has lost writes. So each request echoes the state
//! that the worker last received. If that state is newer than the table's, the registry starts a
//! new era.

use crate::partitions::messages::{Era, Renewed, Request};

/// The state that a worker echoes in its requests, so that the registry can detect data loss (rule
/// 5 in `rules/partitions.md`).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct KnownEra {
    id: Option<Era>,
    detects_data_loss: bool,
    /// The revision of the assignment that the worker holds. The registry sends the assignment only
    /// if its own revision differs.
    revision: Option<u64>,
    /// The number of the latest answer that renewed the lease.
    latest_renewal: Option<u64>,
}

impl KnownEra {
    pub(super) const fn new() -> Self {
        Self { id: None, detects_data_loss: true, revision: None, latest_renewal: None }
    }

    pub(super) const fn id(&self) -> Option<Era> {
        self.id
    }

    /// Returns whether the registry can detect its own data loss. If it cannot, a renewal or a
    /// grant takes effect only once a later answer shows that the write was not lost.
    pub(super) const fn detects_data_loss(&self) -> bool {
        self.detects_data_loss
    }

    /// Returns whether the worker has renewed its lease in this era.
    pub(super) const fn has_renewed(&self) -> bool {
        self.latest_renewal.is_some()
    }

    /// Enters a new era. This resets the revision and the answer number, which are only meaningful
    /// within one era.
    pub(super) const fn enter(&mut self, id: Era, detects_data_loss: bool) {
        *self = Self { id: Some(id), detects_data_loss, ..Self::new() };
    }

    /// Forgets the era, because another group has replaced the table.
    pub(super) const fn forget_id(&mut self) {
        self.id = None;
    }

    /// Makes the registry send the full assignment again, after the worker has dropped its
    /// partitions at the end of its lease.
    pub(super) const fn forget_revision(&mut self) {
        self.revision = None;
    }

    /// Records a renewal. `sent_revision` is the revision that its request named.
    pub(super) fn record_renewal(&mut self, renewed: &Renewed, sent_revision: u64) {
        self.latest_renewal = from_wire(renewed.number);
        // An answer without an assignment means "unchanged since `sent_revision`". But if the lease
        // expired while the request was in flight, the worker has dropped that assignment and
        // forgotten its revision. It must not adopt the revision in that case, or the registry
        // would consider it up to date and never send the assignment again.
        if renewed.has.is_some() || self.revision == from_wire(sent_revision) {
            self.revision = from_wire(renewed.revision);
        }
    }

    /// Fills in the request's era and revision, and also the fencing token if the registry may have
    /// lost it.
    ///
    /// If the registry cannot detect data loss by itself, this adds the number of the latest
    /// renewal, so that the registry can check whether its table still has that renewal.
    pub(super) fn write_to(&self, request: &mut Request, token: i64) {
        request.era = self.id;
        request.revision = self.revision.unwrap_or(0);
        if !self.detects_data_loss {
            request.latest = self.latest_renewal.unwrap_or(0);
        }
        // If the worker has no revision, the era may be new, and its table may not know the latest
        // token. And a registry that cannot detect data loss may have lost the token at any time.
        if self.revision.is_none() || !self.detects_data_loss {
            request.token = token;
        }
    }
}

/// Decodes an optional number from a message, in which 0 stands for `None`.
fn from_wire(number: u64) -> Option<u64> {
    if number == 0 { None } else { Some(number) }
}
