//! A Redis service that hides data loss.

use std::path::Path;

use super::proxy::FaultProxy;
use super::redis_server::{RedisServer, program};
use crate::wait::eventually;

impl RedisServer {
    /// Starts a server that shows scripts no replication id. That is a Redis without `INFO`, unless
    /// `REDIS_SERVER` names Kvrocks, which has no such id anyway.
    pub fn start_without_id() -> Self {
        if Path::new(&program()).ends_with("kvrocks") {
            Self::start()
        } else {
            Self::start_with(&["--repl-diskless-sync-delay", "0", "--rename-command", "INFO", ""])
        }
    }
}

/// A primary without a replication id, behind an address that stays the same in a failover.
#[derive(Debug)]
pub struct HostedRedis {
    primary: RedisServer,
    proxy: FaultProxy,
}

impl HostedRedis {
    /// Starts an empty service.
    pub fn start() -> Self {
        let primary = RedisServer::start_without_id();
        Self { proxy: FaultProxy::start(primary.port()), primary }
    }

    /// The port on 127.0.0.1 to connect to.
    pub fn port(&self) -> u16 {
        self.proxy.port()
    }

    /// Fails over to a replica that lacks at least one registration of the running group `name`,
    /// which shares by pairs. Returns once a worker has registered there.
    pub fn fail_over(&mut self, name: &str) {
        let key = format!("{{{name}}}:guard");
        let guard = |server: &RedisServer| server.try_command::<String>(&["GET", &key]).ok();
        let await_registration = |server: &RedisServer| {
            let before = guard(server);
            let is_new = |now: &String| Some(now) != before.as_ref();
            eventually("a worker registers", || guard(server).filter(is_new));
        };
        let replica = RedisServer::start_without_id();
        replica.command::<()>(&["SLAVEOF", "127.0.0.1", &self.primary.port().to_string()]);
        eventually("the replica has caught up", || {
            (guard(&replica)? == guard(&self.primary)?).then_some(())
        });
        replica.command::<()>(&["SLAVEOF", "NO", "ONE"]);
        await_registration(&self.primary);
        self.primary.kill();
        self.proxy.redirect(replica.port());
        self.primary = replica;
        await_registration(&self.primary);
    }
}
