//! Decides which worker should own which partition, from what the workers tell each other.
//!
//! Sharing by count gives each worker equally many partitions, however busy they are, and leaves
//! work on a worker where it keeps failing. Placement improves on that without a leader:
//!
//! 1. Each worker stores a note in the registry, with its address, loads and failures.
//! 2. Any worker may read the group's view, and compute the next plan. A compare-and-set decides
//!    whose plan counts.
//! 3. Each worker reads its part of the plan, and asks for those partitions when it renews its
//!    lease.
//!
//! All of this is advice. Only the lease table grants ownership, so a wrong or damaged plan never
//! gives a partition two owners. [`Placer`] is one worker's side, and
//! `docs/internals/placement-rules.md` gives an overview.
//!
//! | word | meaning |
//! |---|---|
//! | fair share | the group's load, divided in proportion to the workers' weights |
//! | fair count | the number of partitions that a worker would have by weight alone |
//! | period | the time between two load reports |
//! | sample | the load that each partition has recorded since the previous sample |
//! | baseline | a partition's average load over the last hours |
//! | turn | the right to compute the next plan, for which the workers compete |
//! | closed | a worker that gets further partitions only if nobody else can take them |
//! | pinned | a partition that the planner leaves with its owner, for example during a trial |
//! | failover | moving failing work to healthy workers |
//! | trial | a move of failing work to another worker, which is undone if the work fails there too |
//! | probation | the time after a worker's failing work has recovered on other workers. The worker then gets only probes, until they show that it works again |
//! | suspect | a worker whose work fails, and which trials test |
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
#[cfg_attr(any(docsrs, not(doc)), doc(hidden))]
pub mod planner;
mod report;
mod size_limits;
mod streak;
mod summary;

pub(crate) use addresses::is_active_member;
// Items that no public signature needs have a `cfg_attr` on their definition. It hides them on
// docs.rs, and in the crates that re-export this module. A local `cargo doc` of this crate still
// shows them, so that .ci/interfaces.py can compare them with the released version.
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
