//! Finds the Redis server that stores a group: the one in the URL, or the right node of its cluster.
//!
//! A group's keys share one slot, so one plain connection is enough. The registry discards that connection after a
//! redirect or a failure, and asks for the next one here. The cluster client of redis-rs does not fit: it refuses a
//! single server, and each new client knows only its seed nodes.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use n_and_i::{BoxError, Group, scripts};
use n_and_i_redis::RedisRegistry;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, ErrorKind, RedisError, RedisResult};
use redis::{ServerErrorKind, Value, cmd, from_redis_value_ref};
use tokio::time::timeout;

use super::SERVER_TIMEOUT;

/// How long the URL's node has before another node is asked too.
const HEAD_START: Duration = Duration::from_millis(50);
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Nodes that disagree during a failover can redirect in a circle.
const MAX_REDIRECTS: usize = 3;

/// Creates a registry for this group only, which follows the group through a cluster. Nothing is sent yet.
pub(crate) fn redis_registry(client: &Client, group: &Group) -> RedisRegistry {
    let nodes = Arc::new(Nodes::new(client.clone()));
    let key = scripts::guard_key(group);
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some((group.interval() / 4).max(MIN_CONNECT_TIMEOUT)))
        // The worker enforces its own response timeout.
        .set_response_timeout(None);
    RedisRegistry::from_factory(move || {
        let (nodes, key, config) = (nodes.clone(), key.clone(), config.clone());
        async move {
            nodes.connect(&key, &config).await.map_err(|error| match error.kind() {
                ErrorKind::Io => format!("{}: {error}", nodes.address()).into(),
                // The registry classifies the client's own errors.
                _ => BoxError::from(error),
            })
        }
    })
}

/// The server in the URL, and the nodes that its cluster had at the latest connection.
#[derive(Debug)]
pub(crate) struct Nodes {
    pub(crate) seed: Client,
    /// The next node to ask comes first.
    known: Mutex<VecDeque<Node>>,
}

#[derive(Clone, Debug)]
struct Node {
    id: String,
    address: ConnectionAddr,
}

impl Nodes {
    pub(crate) fn new(seed: Client) -> Self {
        Self { seed, known: Mutex::default() }
    }

    /// Returns the address in the URL.
    pub(crate) fn address(&self) -> &ConnectionAddr {
        self.seed.get_connection_info().addr()
    }

    /// Connects to the server that has `key`. If the URL's node fails or is slow, each call also asks one other node.
    pub(crate) async fn connect(
        &self,
        key: &str,
        config: &AsyncConnectionConfig,
    ) -> RedisResult<MultiplexedConnection> {
        let mut by_seed = pin!(self.follow(self.address().clone(), key, config));
        if self.known().is_empty() {
            return by_seed.await;
        }
        let mut by_other = pin!(async { self.follow(self.next_known()?, key, config).await.ok() });
        match timeout(HEAD_START, &mut by_seed).await {
            Ok(Err(error)) => return by_other.await.ok_or(error),
            Ok(opened) => return opened,
            Err(_) => {}
        }
        tokio::select! {
            opened = &mut by_seed => match opened {
                Err(error) => by_other.await.ok_or(error),
                opened => opened,
            },
            opened = &mut by_other => match opened {
                Some(connection) => Ok(connection),
                None => by_seed.await,
            },
        }
    }

    /// Starts at `address`, and follows redirects.
    async fn follow(
        &self,
        mut address: ConnectionAddr,
        key: &str,
        config: &AsyncConnectionConfig,
    ) -> RedisResult<MultiplexedConnection> {
        let mut redirects = 0;
        loop {
            let info = self.seed.get_connection_info().clone().set_addr(address.clone());
            let mut connection =
                Client::open(info)?.get_multiplexed_async_connection_with_config(config).await?;
            let is_remembered = redirects == 0 && address != *self.address();
            let asked = self.ask(&mut connection, &address, is_remembered, key);
            let asked = timeout(SERVER_TIMEOUT, asked).await;
            let Err(error) = asked.map_err(std::io::Error::from)? else { return Ok(connection) };
            match moved_to(&error, &address) {
                Some(target) if redirects < MAX_REDIRECTS => address = target,
                _ => return Err(error),
            }
            redirects += 1;
        }
    }

    /// Learns the cluster's nodes, and fails unless this server has `key`.
    async fn ask(
        &self,
        connection: &mut MultiplexedConnection,
        address: &ConnectionAddr,
        is_remembered: bool,
        key: &str,
    ) -> RedisResult<()> {
        let info = optional(cmd("INFO").arg("cluster").query_async::<String>(connection).await)?;
        if info.is_some_and(|info| !info.contains("cluster_enabled:1")) {
            return self.learn(VecDeque::new(), is_remembered);
        }
        let slots = optional(cmd("CLUSTER").arg("SLOTS").query_async(connection).await)?;
        let listed = slots.map(|slots| nodes_in(&slots, address)).unwrap_or_default();
        self.learn(listed, is_remembered)?;
        match cmd("EVAL").arg("return 1").arg(1).arg(key).exec_async(connection).await {
            Err(error) if error.code().is_some_and(scripts::is_of_another_server) => Err(error),
            // The real request reports other refusals.
            reply => optional(reply).map(drop),
        }
    }

    /// Records the nodes that a server lists.
    ///
    /// Fails if a remembered address now belongs to an unrelated server, where the worker would start a second group.
    fn learn(&self, listed: VecDeque<Node>, is_remembered: bool) -> RedisResult<()> {
        let mut known = self.known();
        let is_related = listed.iter().any(|node| known.iter().any(|old| old.id == node.id));
        if is_remembered && !is_related {
            return Err((ErrorKind::Client, "the node has left the cluster").into());
        }
        // Keep the rotation's position, or a node that cannot help would be asked again and again.
        known.retain(|old| listed.is_empty() || listed.iter().any(|node| node.id == old.id));
        for node in listed {
            match known.iter_mut().find(|old| old.id == node.id) {
                Some(old) => *old = node,
                None => known.push_back(node),
            }
        }
        Ok(())
    }

    /// Returns the known nodes in turn.
    fn next_known(&self) -> Option<ConnectionAddr> {
        let mut known = self.known();
        let next = known.iter().position(|node| node.address != *self.address())?;
        known.rotate_left(next + 1);
        known.back().map(|node| node.address.clone())
    }

    fn known(&self) -> MutexGuard<'_, VecDeque<Node>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns `None` if the server refuses the command, or if its reply has an unexpected type.
fn optional<T>(reply: RedisResult<T>) -> RedisResult<Option<T>> {
    match reply {
        Err(error) if error.is_io_error() => Err(error),
        reply => Ok(reply.ok()),
    }
}

/// Parses the reply to `CLUSTER SLOTS`. Each range has its first and last slot, and then its nodes.
fn nodes_in(slots: &Value, asked: &ConnectionAddr) -> VecDeque<Node> {
    let parse = |node: &Value| {
        let [host, port, id, ..] = node.as_sequence()? else { return None };
        let host: String = from_redis_value_ref(host).unwrap_or_default();
        let address = sibling(asked, &host, from_redis_value_ref(port).ok()?);
        Some(Node { id: from_redis_value_ref(id).ok()?, address })
    };
    let ranges = slots.as_sequence().unwrap_or_default().iter().filter_map(Value::as_sequence);
    ranges.flat_map(|range| range.iter().skip(2)).filter_map(parse).collect()
}

/// Returns the target of a `MOVED`. An `ASK` is not followed, because the group's keys are then split between two nodes.
fn moved_to(error: &RedisError, asked: &ConnectionAddr) -> Option<ConnectionAddr> {
    if error.kind() != ErrorKind::Server(ServerErrorKind::Moved) {
        return None;
    }
    let (host, port) = error.redirect_node()?.0.rsplit_once(':')?;
    Some(sibling(asked, host, port.parse().ok()?))
}

/// Returns another node's address, with the TLS settings of `asked`. An empty host stands for the same host.
fn sibling(asked: &ConnectionAddr, new_host: &str, new_port: u16) -> ConnectionAddr {
    let mut address = asked.clone();
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) =
        &mut address
    else {
        return ConnectionAddr::Tcp(new_host.to_owned(), new_port);
    };
    if !new_host.is_empty() {
        new_host.clone_into(host);
    }
    *port = new_port;
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: &str) -> ConnectionAddr {
        Client::open(url).unwrap().get_connection_info().addr().clone()
    }

    #[test]
    fn a_redirect_keeps_tls_and_may_omit_the_host() {
        for (line, target) in [
            ("MOVED 1 b:7001", Some("rediss://b:7001")),
            ("MOVED 1 :7001", Some("rediss://a:7001")),
            ("MOVED 1 ::1:7001", Some("rediss://[::1]:7001")),
            ("MOVED 1 b", None),
            ("ASK 1 b:7001", None),
        ] {
            let reply = redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap();
            let error = reply.extract_error().unwrap_err();
            assert_eq!(moved_to(&error, &address("rediss://a")), target.map(address), "{line}");
        }
    }

    #[test]
    fn nodes_take_turns_and_a_reused_address_is_refused() {
        let [a, b, c] = ["redis://a", "redis://b", "redis://c"].map(address);
        let node = |id: &str, at: &ConnectionAddr| Node { id: id.into(), address: at.clone() };
        let cluster = VecDeque::from([node("a", &a), node("b", &b), node("c", &c)]);
        let nodes = Nodes::new(Client::open("redis://a").unwrap());
        for expected in [&b, &c, &b] {
            nodes.learn(cluster.clone(), false).unwrap();
            assert_eq!(nodes.next_known().as_ref(), Some(expected));
        }
        nodes.learn(VecDeque::new(), true).unwrap_err();
        nodes.learn([node("stranger", &b)].into(), true).unwrap_err();
        nodes.learn(cluster, true).unwrap();
    }
}
