//! The loads and failures that work reports, and the samples that placement takes of them.

mod failure_report;
mod failures;
mod load;
mod sampler;

pub use failure_report::FailureReport;
pub use failures::Failure;
pub(crate) use failures::{Failures, Streak};
pub use load::Load;
pub(crate) use load::Loads;
pub(crate) use sampler::Sampler;
