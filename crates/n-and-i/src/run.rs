//! The loops that run the user's work on what a worker owns.

mod backoff;
mod budget;
mod outcome;
mod run_each;
mod run_lease;
mod run_singleton;
mod run_tasks;

pub use run_tasks::{ReloadError, Reloader, TaskSource};
