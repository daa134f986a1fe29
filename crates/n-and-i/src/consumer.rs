//! The user's side of a worker: the stream of changes, and the loops that run work.

mod backoff;
mod budget;
mod drain;
mod handle;
mod outcome;
mod owner;
mod peers;
mod report;
mod run;
mod run_each;
mod run_singleton;
mod run_tasks;
mod status;

pub use drain::DrainError;
pub use handle::Handle;
pub use owner::{Owner, Permit};
pub use peers::Peers;
pub use report::FailureReport;
pub use run_tasks::{ReloadError, Reloader, TaskSource};
pub use status::{Status, WorkerState};
