//! A running worker: its driver, the user's `Peers` and `Handle`, and what they share.
//!
//! The driver meets the user's code in the hub, which has the worker's state and the mailbox for
//! changes and commands.

mod driver;
mod handle;
mod hub;
mod id;
mod mailbox;
mod peers;
mod status;

pub use driver::discover;
pub(crate) use driver::{OpenLookups, serve_gateway};
pub use handle::{DrainError, Handle};
pub(crate) use hub::{Hub, User};
pub use id::random_worker_id;
pub use peers::Peers;
pub use status::{Status, WorkerState};
