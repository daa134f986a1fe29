//! What a worker owns, and for how long.

mod admitting;
mod change;
mod continuity;
mod drain;
mod kept;
mod lease;
mod lent;
mod partition;
mod pause;
mod reason;
mod task;
mod tasks;

pub(crate) use admitting::Admitting;
pub use change::Change;
pub(crate) use continuity::Continuity;
pub use drain::DrainWindow;
pub(crate) use kept::Claim;
pub use lease::Lease;
pub(crate) use lease::{LeaseGrant, UntypedLease};
pub(crate) use lent::Lent;
pub use partition::{Partition, Supervisor};
pub(crate) use partition::{Running, SharedLife};
pub use reason::Reason;
pub(crate) use reason::StopReason;
pub use task::Task;
pub(crate) use task::TaskLease;
pub(crate) use tasks::Tasks;
