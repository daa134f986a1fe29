//! What the tests of several crates share.
#![allow(clippy::missing_panics_doc, clippy::missing_errors_doc, reason = "a test wants to fail")]

mod advice;
pub mod any_runtime;
pub mod changing_tasks;
mod cluster;
mod example;
mod failing_pooler;
#[cfg(feature = "tokio")]
mod group;
mod log;
mod members;
mod placement;
mod port;
mod postgres_server;
mod process;
mod proxy;
mod redis_server;
mod retry;
mod routing;
#[cfg(feature = "tokio")]
mod scene;
mod sentinel;
mod span;
mod stall;
mod switchover;
mod tasks;
mod wait;

pub use advice::advice_request;
pub use cluster::{RedisCluster, SlotMigration};
pub use example::example;
pub use failing_pooler::{FailsAt, failing_pooler};
#[cfg(feature = "tokio")]
pub use group::Group;
pub use log::{Event, Log};
pub use members::Members;
pub use placement::{Workload, check_placement, partition_counts};
pub use port::Port;
pub use postgres_server::PostgresServer;
pub use process::Process;
pub use proxy::FaultProxy;
pub use redis_server::RedisServer;
pub use retry::{retry_after_stall, retry_after_stall_async};
pub use routing::check_routing;
#[cfg(feature = "tokio")]
pub use scene::Scene;
pub use sentinel::SentinelSetup;
pub use span::Span;
pub use switchover::{check_redis_switchovers, check_switchover};
pub use tasks::{Sharing, Tasks};
#[cfg(feature = "tokio")]
pub use wait::eventually_async;
pub use wait::{eventually, unique_name};
