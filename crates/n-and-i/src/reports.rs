//! The loads and failures that work reports. They are kept outside the lock of the core's worker,
//! until the driver passes them on for a sample.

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
