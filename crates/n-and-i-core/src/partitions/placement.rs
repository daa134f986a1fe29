//! Decides which worker should own which partition, based on the loads and failures that the
//! workers report.
//!
//! Without load balancing, a group *shares by count*: each worker gets the same number of
//! partitions, however busy they are, and work stays on a worker even if it keeps failing there.
//! Placement solves both problems without electing a leader:
//!
//! 1. Each worker stores a *note* in the registry, with its address, loads and failures.
//! 2. Any worker may read the *view*, a snapshot of the group that includes the notes, and compute
//!    a *plan* that assigns the partitions to workers. If several workers do so at once, a
//!    compare-and-set decides whose plan is stored.
//! 3. Each worker reads its own *part* of the plan, and asks for those partitions when it renews
//!    its lease.
//!
//! A plan is only advice. Ownership is granted by the registry's lease table alone, so a wrong or
//! damaged plan never gives a partition two owners.
//!
//! [`Placer`] implements these steps for one worker, and `docs/internals/placement-rules.md` gives
//! an overview of the rules. This module uses the following terms:
//!
//! | word | meaning |
//! |---|---|
//! | fair share | the group's load, divided in proportion to the workers' weights |
//! | fair count | the number of partitions that a worker would have by weight alone |
//! | period | the time between two load reports |
//! | sample | the load that each partition has recorded since the previous sample |
//! | baseline | a partition's average load over the last hours |
//! | turn | the right to compute the next plan, for which the workers compete |
//! | closed | said of a worker that is chosen as a new owner only if no other worker can take the partition. It can still get probes, and get back a partition whose trial has failed |
//! | pinned | said of a partition that the planner leaves with its owner, for example during a trial |
//! | failover | moving failing work to healthy workers |
//! | trial | a move of failing work to another worker, which is undone if the work fails there too |
//! | probation | the state of a worker whose failing work has recovered on other workers, which shows that the worker was at fault. It gets only probes, until they show that it works again |
//! | suspect | a worker whose work fails. Trials test whether the worker itself is at fault |
//! | probe | a trial that moves healthy work to a worker on probation |

mod addresses;
mod baselines;
mod census;
#[cfg(test)]
mod damage_tests;
mod diagnostic;
mod fields;
mod header;
mod incidents;
mod load;
mod next;
mod note;
mod part;
mod periods;
mod placer;
mod plan;
#[doc(hidden)]
pub mod planner;
mod report;
mod size_limits;
mod streak;
mod summary;

pub(crate) use addresses::is_active_member;
// Some of these items appear in no public signature, and are hidden where they are defined.
pub use addresses::{SharedAddress, UnreachableAddress, is_wildcard_address, may_poll_eagerly};
pub use diagnostic::{ByCount, Cause, Diagnostic};
pub use load::Load;
pub use note::Note;
pub use part::Part;
pub use placer::{Placer, Planned, Planning};
pub use plan::Move;
pub use report::{Failing, Unit};
pub use size_limits::{MAX_PARTITIONS, MAX_WORKERS};
pub use streak::Streak;
pub use summary::{PartitionLoad, Summary, WorkerLoad};
