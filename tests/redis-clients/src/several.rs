//! Sites with several servers: a Redis Cluster, and a primary that sentinels monitor.

use std::time::Duration;

use n_and_i::{Config, Group};
use n_and_i_test_support::{FaultProxy, RedisCluster, RedisServer, SentinelSetup, eventually};

use crate::endpoint::{Address, Endpoint};
use crate::site::{Site, counted};

/// How many nodes a cluster has, replicas aside.
const PRIMARIES: usize = 3;

/// A cluster of three primaries.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The nodes.
    pub(crate) servers: RedisCluster,
    /// A fault proxy in front of each node, or none if clients connect directly.
    pub(crate) proxies: Vec<FaultProxy>,
    /// The node that served the group when `strike` was called.
    pub(crate) broken: usize,
    nodes: usize,
    endpoint: Endpoint,
    group: Group,
}

impl Cluster {
    /// Starts a cluster without replicas.
    pub(crate) fn new() -> Self {
        Self::of(RedisCluster::start(), PRIMARIES)
    }

    /// Starts a cluster with a replica for each primary.
    pub(crate) fn with_replicas() -> Self {
        Self::of(RedisCluster::with_replicas(PRIMARIES), 2 * PRIMARIES)
    }

    /// Starts a cluster whose primaries announce the ports of their fault proxies.
    pub(crate) fn behind_proxies() -> Self {
        let mut site = Self::new();
        for node in 0..PRIMARIES {
            let proxy = FaultProxy::start(site.servers.node(node).port());
            site.servers.announce(node, proxy.port());
            site.proxies.push(proxy);
        }
        site
    }

    fn of(cluster: RedisCluster, nodes: usize) -> Self {
        let ports = (0..nodes).map(|node| cluster.node(node).port()).collect();
        let endpoint = Endpoint::at(Address::Cluster(ports));
        let config = Config::new("none", Duration::from_secs(1)).expect("a good name");
        Self {
            servers: cluster,
            proxies: Vec::new(),
            broken: 0,
            nodes,
            endpoint,
            group: config.group().clone(),
        }
    }

    /// Returns the hash slot of the group's keys.
    pub(crate) fn slot(&self) -> usize {
        self.servers.slot(self.group.name())
    }

    /// Picks the node that serves the group as the one to break, and returns its index.
    pub(crate) fn strike(&mut self) -> usize {
        self.broken = self.servers.primary(self.slot()).expect("somebody serves the group");
        self.broken
    }

    /// Returns a primary other than the one that `strike` picked.
    pub(crate) fn other(&self) -> usize {
        (self.broken + 1) % PRIMARIES
    }
}

impl Site for Cluster {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn group(&self) -> &Group {
        &self.group
    }

    fn look_at(&mut self, group: Group) {
        self.group = group;
    }

    fn time(&mut self) -> (u64, u64) {
        time((0..self.nodes).map(|node| self.servers.node(node)))
    }

    fn counters(&mut self) -> Vec<(u64, u32)> {
        let primary = self.servers.primary(self.slot());
        primary.map_or_else(Vec::new, |node| counters(self.servers.node(node), &self.group))
    }
}

/// A primary with two replicas and three sentinels.
#[derive(Debug)]
pub(crate) struct Watched {
    /// The servers.
    pub(crate) setup: SentinelSetup,
    /// The server that was the primary when `strike` was called.
    broken: usize,
    endpoint: Endpoint,
    group: Group,
}

impl Watched {
    /// Starts the servers and the sentinels.
    pub(crate) fn new() -> Self {
        let setup = SentinelSetup::start();
        let endpoint = Endpoint::at(Address::Sentinels(setup.urls(), setup.name()));
        let config = Config::new("none", Duration::from_secs(1)).expect("a good name");
        Self { setup, broken: 0, endpoint, group: config.group().clone() }
    }

    /// Picks the current primary as the server to break, and returns it.
    pub(crate) fn strike(&mut self) -> &mut RedisServer {
        self.broken = eventually("the sentinels agree on a primary", || self.setup.primary());
        self.broken()
    }

    /// Returns the server that `strike` picked.
    pub(crate) fn broken(&mut self) -> &mut RedisServer {
        self.setup.server_mut(self.broken)
    }

    /// Waits until another server is the primary and may write.
    pub(crate) fn failed_over(&self) {
        self.setup.failed_over(self.broken);
        self.setup.wait_for_replicas(1);
    }
}

impl Site for Watched {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn group(&self) -> &Group {
        &self.group
    }

    fn look_at(&mut self, group: Group) {
        self.group = group;
    }

    fn time(&mut self) -> (u64, u64) {
        time((0..3).map(|server| self.setup.server(server)))
    }

    fn counters(&mut self) -> Vec<(u64, u32)> {
        let primary = self.setup.primary();
        primary.map_or_else(Vec::new, |server| counters(self.setup.server(server), &self.group))
    }
}

/// Returns the `TIME` of the first server that answers. All run on one machine, so they share a
/// clock.
fn time<'a>(mut servers: impl Iterator<Item = &'a RedisServer>) -> (u64, u64) {
    servers.find_map(|server| server.try_command(&["TIME"]).ok()).expect("one of them answers")
}

fn counters(server: &RedisServer, group: &Group) -> Vec<(u64, u32)> {
    counted(group, |words| server.try_command(words).ok())
}
