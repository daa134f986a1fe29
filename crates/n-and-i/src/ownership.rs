//! What a worker owns, and for how long.

mod change;
mod drain;
mod lease;
mod partition;
mod pause;
mod reason;
mod task;
mod tasks;

pub use change::Change;
pub use drain::DrainWindow;
pub use lease::Lease;
pub(crate) use lease::{Ended, Granted};
pub use partition::{Partition, Supervisor};
pub(crate) use partition::{Running, SharedLife};
pub use reason::Reason;
pub(crate) use reason::StopReason;
pub use task::Task;
pub(crate) use task::TaskLease;
pub(crate) use tasks::Tasks;
