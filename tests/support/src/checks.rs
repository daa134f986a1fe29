//! Scenarios that several registries or runtimes must pass alike.

mod advice;
pub mod any_runtime;
mod blips;
pub mod changing_tasks;
mod placement;
mod routing;
#[cfg(feature = "tokio")]
mod scene;
mod slow_links;
mod switchover;

pub use advice::advice_request;
pub use blips::check_blips_cost_nothing;
pub use placement::{Workload, check_placement, partition_counts};
pub use routing::check_routing;
#[cfg(feature = "tokio")]
pub use scene::Scene;
pub use slow_links::check_slow_links;
pub use switchover::{check_redis_switchovers, check_switchover};
