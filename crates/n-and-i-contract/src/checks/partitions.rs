//! Checks of the lease table.

pub(super) mod eras;
pub(super) mod leases;
mod ledger;
pub(super) mod scripted;
pub(super) mod view;
