//! What the user's work reports: loads, failures, and saves that have not succeeded.
//!
//! Work reports often and from any thread, and must not contend with renewals for the lock of the
//! core's worker. So the reports are kept here, and the driver passes them on with a renewal.

mod failure_report;
mod failures;
mod load;
mod unsaved;

pub use failure_report::FailureReport;
pub use failures::Failure;
pub(crate) use failures::{Failures, Streak};
pub use load::Load;
pub(crate) use load::Loads;
pub(crate) use unsaved::Unsaved;
