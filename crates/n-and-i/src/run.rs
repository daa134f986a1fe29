//! The loops that run the user's work on what a worker owns.
//!
//! The driver only decides what the worker owns. A loop turns that into running futures: it starts
//! work on a grant, gives it time to drain after a revocation, cancels it at the drain deadline,
//! and tells the driver when the tasks can be released.
//!
//! | loop | one future for each |
//! |---|---|
//! | `run` | lease, so every change restarts all work |
//! | `run_each` | partition |
//! | `run_singleton` | group, built on `run_each` |
//! | `run_tasks` | task, built on `run_each` |

mod backoff;
mod budget;
mod outcome;
mod run_each;
mod run_lease;
mod run_singleton;
mod run_tasks;

pub use run_tasks::{ReloadError, Reloader, TaskSource};
