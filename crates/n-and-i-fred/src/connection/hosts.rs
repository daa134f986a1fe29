//! Chooses the sentinels or cluster nodes that a new client asks.
//!
//! The first attempt asks only the configured hosts, so that all workers start with the same
//! sentinel. Later attempts put the discovered hosts first, as fred does when it reconnects. A
//! configured host may have gone, or may now lead to another primary or another cluster, where the
//! worker would form a second group.

use fred::clients::Client;
use fred::interfaces::{ClientLike, ClusterInterface, ServerInterface};
use fred::types::config::{ClusterDiscoveryPolicy, Server, ServerConfig};

/// Returns whether every other attempt must leave the discovered hosts out, given a client that the
/// service has configured.
///
/// In a cluster with TLS, that client may have `TlsHostMapping::DefaultHost`. fred then expects
/// each certificate to have the name of the host that it has asked first, which fails if that host
/// is a discovered IP address. We cannot read the mapping, because it exists only with fred's TLS
/// features. `connect` never sets it, so its attempts must not alternate.
pub(crate) fn must_alternate(client: &Client) -> bool {
    client.is_clustered() && client.client_config().uses_tls()
}

pub(super) struct Hosts {
    /// The client that knows the current sentinels or nodes. It is the last client that has
    /// connected, or else the one whose settings the registry copies.
    informed: Client,
    /// Whether the next attempt asks the discovered hosts.
    asks_discovered: bool,
    /// Whether every other attempt leaves the discovered hosts out.
    alternates: bool,
}

impl Hosts {
    pub(super) fn new(model: &Client, alternates: bool) -> Self {
        Self { informed: model.clone(), asks_discovered: false, alternates }
    }

    /// Sets the hosts for the next attempt, given the configured ones.
    pub(super) fn choose(&self, server: &mut ServerConfig) {
        if let ServerConfig::Sentinel { hosts, .. }
        | ServerConfig::Clustered { hosts, policy: ClusterDiscoveryPolicy::UseCache } = server
            && self.asks_discovered
        {
            let discovered = self.discovered();
            hosts.retain(|host| !discovered.contains(host));
            hosts.splice(..0, discovered);
        }
    }

    /// Records that an attempt has started with the hosts from [`choose`](Self::choose).
    pub(super) fn count_attempt(&mut self) {
        self.asks_discovered = if self.alternates { !self.asks_discovered } else { true };
    }

    /// Records that `client` has connected.
    pub(super) fn learn_from(&mut self, client: &Client) {
        self.informed = client.clone();
        self.asks_discovered = true;
    }

    fn discovered(&self) -> Vec<Server> {
        // `active_connections` would depend on a command that the manual's ACL denies.
        let primaries = || Some(self.informed.cached_cluster_state()?.unique_primary_nodes());
        self.informed.sentinel_nodes().or_else(primaries).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;
    use crate::connection::Connections;

    /// The test never yields to the runtime, so each attempt stays pending, and opens no socket.
    #[tokio::test]
    async fn only_attempts_that_outlive_their_request_alternate() {
        let connections = Connections::new(&Client::default(), true);
        for expected in [true, false, true] {
            for _ in 0..2 {
                assert!(connections.get(Duration::ZERO).now_or_never().is_none());
                assert_eq!(connections.state().hosts.asks_discovered, expected);
            }
            connections.state().current = None;
        }
    }
}
