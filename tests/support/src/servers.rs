//! Real servers on free loopback ports, and proxies that inject faults.

mod cluster;
mod database;
mod failing_pooler;
mod hosted_redis;
mod port;
mod postgres_server;
mod proxy;
mod redis_server;
mod sentinel;
mod writable_replica;

pub use cluster::{RedisCluster, SlotMigration};
pub use database::TestDatabase;
pub use failing_pooler::{FailsAt, failing_pooler};
pub use hosted_redis::HostedRedis;
pub use port::Port;
pub use postgres_server::PostgresServer;
pub use proxy::FaultProxy;
pub use redis_server::RedisServer;
pub use sentinel::{Sentinel, SentinelSetup};
pub use writable_replica::WritableReplica;

/// Ends the panic about a missing server. Plain `cargo test` stops at the first package that fails,
/// so it never reaches the core.
const WITHOUT_A_SERVER: &str =
    "To test the protocols without a server, run `cargo test -p n-and-i-core -p n-and-i-sim`";
