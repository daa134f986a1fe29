//! A primary and a replica that both have `replica-read-only no`.

use super::proxy::FaultProxy;
use super::redis_server::RedisServer;
use crate::wait::eventually;

/// A primary with a replica that accepts writes, behind an address that follows a failover.
#[derive(Debug)]
pub struct WritableReplica {
    /// The server that is the primary now.
    pub primary: RedisServer,
    /// The server that is the replica now.
    pub replica: RedisServer,
    address: FaultProxy,
}

impl WritableReplica {
    /// Starts both servers, and waits until the replica follows.
    pub fn start() -> Self {
        let options = ["--replica-read-only", "no", "--repl-diskless-sync-delay", "0"];
        let [primary, replica] = [(); 2].map(|()| RedisServer::start_with(&options));
        replica.command::<()>(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
        let servers = Self { address: FaultProxy::start(primary.port()), primary, replica };
        servers.await_replication();
        servers
    }

    /// Returns an address that leads each new connection to the primary, like a DNS name.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.address.port())
    }

    /// Swaps the roles with `FAILOVER`. Open connections stay on the former primary.
    pub fn fail_over(&mut self) {
        self.primary.command::<()>(&["FAILOVER"]);
        std::mem::swap(&mut self.primary, &mut self.replica);
        self.await_replication();
        self.address.redirect(self.primary.port());
    }

    fn await_replication(&self) {
        let shows = |server: &RedisServer, text| {
            server.command::<String>(&["INFO", "replication"]).contains(text)
        };
        eventually("the replica follows the primary", || {
            let follows = shows(&self.replica, "master_link_status:up");
            (follows && shows(&self.primary, "state=online")).then_some(())
        });
    }
}
