//! A private Redis Cluster for one test.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use super::redis_server::RedisServer;
use crate::wait::{eventually, unique_name};

const PRIMARIES: usize = 3;
const SLOTS: usize = 16_384;
/// After how many milliseconds of silence a node counts as failed. It is long enough that a stall
/// of the machine rarely causes a failover.
const NODE_TIMEOUT: &str = "2000";
/// A node timeout that no stall reaches.
const LONG_NODE_TIMEOUT: &str = "120000";
/// Redis abandons a manual failover after five seconds.
const FAIL_OVER_AGAIN: Duration = Duration::from_secs(6);
const MEET_AGAIN: Duration = Duration::from_secs(5);

/// Three primaries with an equal number of slots each, and replicas, all on the loopback
/// interface. They are gone when this is dropped.
#[derive(Debug)]
pub struct RedisCluster {
    nodes: Vec<Node>,
    /// The address by which the nodes know each other, and which they name in redirects.
    host: &'static str,
}

#[derive(Debug)]
struct Node {
    server: RedisServer,
    id: String,
    /// Whether the node is neither killed nor suspended.
    live: bool,
}

/// What one node knows of another.
#[derive(Clone, PartialEq, Eq, Debug)]
struct View {
    flags: String,
    primary: String,
    slots: Vec<(usize, usize)>,
}

impl RedisCluster {
    /// Starts a cluster of three primaries. No node counts as failed until the test kills or
    /// suspends one.
    pub fn start() -> Self {
        // The nodes meet with the short timeout, because it also sets the pace of their gossip.
        let cluster = Self::with_replicas(0);
        cluster.prevent_failover();
        cluster
    }

    /// Starts a cluster of three primaries, of which the first `replicas` have one replica each.
    /// Node 3 is the replica of node 0, and so on.
    pub fn with_replicas(replicas: usize) -> Self {
        Self::at("127.0.0.1", &[], replicas)
    }

    /// Like [`with_replicas`](Self::with_replicas), but the nodes redirect clients to `::1`. They
    /// also listen on 127.0.0.1, for the test's own commands.
    pub fn on_ipv6(replicas: usize) -> Self {
        assert!(TcpListener::bind("[::1]:0").is_ok(), "enable IPv6 on the loopback interface");
        Self::at("::1", &["--bind", "::1", "127.0.0.1"], replicas)
    }

    fn at(host: &'static str, options: &[&str], replicas: usize) -> Self {
        assert!(replicas <= PRIMARIES, "one replica for each primary at most");
        let nodes = (0..PRIMARIES + replicas).map(|_| Node::start(options)).collect();
        let cluster = Self { nodes, host };
        cluster.join();
        for replica in PRIMARIES..PRIMARIES + replicas {
            cluster.replicate(replica, replica - PRIMARIES);
        }
        cluster
    }

    fn join(&self) {
        for (number, node) in self.nodes.iter().enumerate() {
            // Give each node its own epoch. Otherwise all start with the same one, and need time to
            // resolve the collision.
            let epoch = (number + 1).to_string();
            node.server.command::<String>(&["CLUSTER", "SET-CONFIG-EPOCH", &epoch]);
        }
        self.meet();
        for number in 0..PRIMARIES {
            let slots: Vec<String> = (number * SLOTS / PRIMARIES..(number + 1) * SLOTS / PRIMARIES)
                .map(|slot| slot.to_string())
                .collect();
            let mut words = vec!["CLUSTER", "ADDSLOTS"];
            words.extend(slots.iter().map(String::as_str));
            self.node(number).command::<String>(&words);
        }
        let mut met = Instant::now();
        eventually("the nodes form a cluster", || {
            // Repeat `CLUSTER MEET`. Redis forgets a handshake that takes longer than the node
            // timeout, which can happen on a busy machine. Nodes that have met ignore the repeat.
            if met.elapsed() > MEET_AGAIN {
                self.meet();
                met = Instant::now();
            }
            self.agrees().then_some(())
        });
    }

    fn set_node_timeout(&self, millis: &str) {
        for server in self.live() {
            server.command::<()>(&["CONFIG", "SET", "cluster-node-timeout", millis]);
        }
    }

    fn meet(&self) {
        let first = self.node(0).port().to_string();
        for node in &self.nodes[1..] {
            node.server.command::<String>(&["CLUSTER", "MEET", self.host, &first]);
        }
    }

    fn replicate(&self, replica: usize, primary: usize) {
        let id = self.nodes[primary].id.as_str();
        self.node(replica).command::<String>(&["CLUSTER", "REPLICATE", id]);
        eventually("the replica follows its primary", || {
            (self.replicates(replica) && self.agrees()).then_some(())
        });
    }

    /// Returns a node's server. Kill and suspend it through the cluster's methods, so that the
    /// cluster knows which nodes are live.
    pub fn node(&self, number: usize) -> &RedisServer {
        &self.nodes[number].server
    }

    /// The addresses of all nodes as URLs.
    pub fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.server.url()).collect()
    }

    /// The slot of a key, or of a name in braces.
    pub fn slot(&self, key: &str) -> usize {
        self.any().command(&["CLUSTER", "KEYSLOT", key])
    }

    /// A group name that no other test in this process uses and whose keys this node serves.
    pub fn name_served_by(&self, number: usize, purpose: &str) -> String {
        eventually("a name falls into the node's slots", || {
            let name = unique_name(purpose);
            (self.primary(self.slot(&name)) == Some(number)).then_some(name)
        })
    }

    /// The node that serves the slot, as far as the first live node knows.
    pub fn primary(&self, slot: usize) -> Option<usize> {
        let serves = |view: &View| {
            view.slots.iter().any(|&(first, last)| (first..=last).contains(&slot))
                && !view.flags.contains("fail")
        };
        let known = known_nodes(self.any())?;
        let (id, _) = known.into_iter().find(|(_, view)| serves(view))?;
        self.nodes.iter().position(|node| node.id == id)
    }

    /// How often a command ran on the live nodes, scripts' calls included. Replicas execute what
    /// their primaries do, too.
    pub fn calls(&self, name: &str) -> u64 {
        self.live().map(|server| server.calls(name)).sum()
    }

    /// Kills the node.
    pub fn kill(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.live = false;
        node.server.kill();
        self.allow_failover();
    }

    /// Kills the node, and starts an empty Redis without a cluster at its address, which
    /// [`node`](Self::node) then returns. After [`prevent_failover`](Self::prevent_failover), the
    /// other nodes keep redirecting to that address.
    pub fn replace_by_unrelated_server(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.live = false;
        // The directory may hold a snapshot that the node has made for its replica.
        node.server.restart_with(&["--cluster-enabled", "no", "--dbfilename", "unrelated.rdb"]);
    }

    /// Keeps the nodes from noticing a dead or stalled one.
    pub fn prevent_failover(&self) {
        self.set_node_timeout(LONG_NODE_TIMEOUT);
        self.settled();
    }

    /// Lets the live nodes notice a dead one soon.
    pub fn allow_failover(&self) {
        self.set_node_timeout(NODE_TIMEOUT);
    }

    /// Restarts a killed node. It reads its identity from its directory.
    pub fn restart(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.server.restart();
        node.live = true;
    }

    /// Suspends the node with SIGSTOP.
    pub fn suspend(&mut self, number: usize) {
        self.nodes[number].live = false;
        self.node(number).suspend();
        self.allow_failover();
    }

    /// Lets the suspended node go on.
    pub fn resume(&mut self, number: usize) {
        self.node(number).resume();
        self.nodes[number].live = true;
    }

    /// Promotes a replica in a manual failover, while its primary is still live. Returns when all
    /// nodes know the new primary.
    pub fn promote(&self, replica: usize) {
        self.node(replica).command::<String>(&["CLUSTER", "FAILOVER"]);
        let mut asked = Instant::now();
        eventually("the replica is promoted", || {
            let role: Vec<redis::Value> = self.node(replica).command(&["ROLE"]);
            let promoted = role[0] == redis::Value::BulkString(b"master".to_vec());
            if !promoted && asked.elapsed() > FAIL_OVER_AGAIN {
                // This fails if the node has just been promoted after all.
                let _ = self.node(replica).try_command::<()>(&["CLUSTER", "FAILOVER"]);
                asked = Instant::now();
            }
            // Wait for all nodes to agree, because the old primary may keep its role for a while.
            (promoted && self.agrees()).then_some(())
        });
    }

    /// Waits until the live nodes agree that a replica has replaced the node `from` as the slot's
    /// primary. Returns the new primary.
    pub fn failed_over(&self, slot: usize, from: usize) -> usize {
        eventually("a replica takes over", || {
            let primary = self.primary(slot)?;
            (primary != from && self.agrees()).then_some(primary)
        })
    }

    /// Waits until the live nodes agree on the owner of each slot, and report a healthy cluster.
    pub fn settled(&self) {
        eventually("the cluster is well", || self.agrees().then_some(()));
    }

    /// Whether the node is a replica that is in step with its primary.
    pub fn replicates(&self, number: usize) -> bool {
        let info: String = self.node(number).command(&["INFO", "replication"]);
        info.contains("role:slave") && info.contains("master_link_status:up")
    }

    /// Makes the node announce another port of 127.0.0.1 to clients. This restarts the node,
    /// because Redis 6.2 accepts the setting only at startup.
    pub fn announce(&mut self, number: usize, port: u16) {
        let options = ["--cluster-announce-port", &port.to_string()];
        self.nodes[number].server.restart_with(&options);
        let address = format!("127.0.0.1:{port}@");
        eventually("all nodes name the port", || {
            let nodes = |server: &RedisServer| server.command::<String>(&["CLUSTER", "NODES"]);
            let named = self.live().all(|server| nodes(server).contains(&address));
            (named && self.agrees()).then_some(())
        });
    }

    /// Begins to move the slot to another node.
    pub fn begin_migration(&self, slot: usize, to: usize) -> SlotMigration<'_> {
        let from = self.primary(slot).expect("somebody serves the slot");
        let migration = SlotMigration { cluster: self, slot, from, to };
        migration.set(to, &["IMPORTING", &self.nodes[from].id]);
        migration.set(from, &["MIGRATING", &self.nodes[to].id]);
        migration
    }

    /// Returns whether all live nodes report a healthy cluster, and have the same view of it.
    fn agrees(&self) -> bool {
        let mut views = self.live().map(|server| {
            let info: String = server.command(&["CLUSTER", "INFO"]);
            let view = known_nodes(server)?;
            let complete = view.len() == self.nodes.len();
            let met = view.values().all(|node| !node.flags.contains("handshake"));
            (complete && met && info.contains("cluster_state:ok")).then_some(view)
        });
        let Some(Some(first)) = views.next() else { return false };
        views.all(|view| view.as_ref() == Some(&first))
    }

    fn live(&self) -> impl Iterator<Item = &RedisServer> {
        self.nodes.iter().filter(|node| node.live).map(|node| &node.server)
    }

    fn any(&self) -> &RedisServer {
        self.live().next().expect("a live node")
    }
}

impl Node {
    fn start(options: &[&str]) -> Self {
        // The cluster bus listens on the node's port plus 10000. If that port is taken, the start
        // fails, and `start_with` retries on another port.
        let clustered = ["--cluster-enabled", "yes", "--cluster-node-timeout", NODE_TIMEOUT];
        let server = RedisServer::start_with(&[&clustered, options].concat());
        let id = server.command(&["CLUSTER", "MYID"]);
        Self { server, id, live: true }
    }
}

/// A slot on its way from one node to another, step by step.
#[derive(Clone, Copy, Debug)]
pub struct SlotMigration<'a> {
    cluster: &'a RedisCluster,
    slot: usize,
    from: usize,
    to: usize,
}

impl SlotMigration<'_> {
    /// Returns the slot's keys that are still on the source node.
    pub fn keys(&self) -> Vec<String> {
        let slot = self.slot.to_string();
        self.source().command(&["CLUSTER", "GETKEYSINSLOT", &slot, "1000"])
    }

    /// Moves one key. Returns whether it was on the source node.
    pub fn move_key(&self, key: &str) -> bool {
        let port = self.target().port().to_string();
        let words = ["MIGRATE", "127.0.0.1", &port, key, "0", "10000"];
        self.source().command::<String>(&words) == "OK"
    }

    /// Moves the keys that are left and hands the slot over. Returns as soon as both nodes know.
    pub fn finish(self) {
        while let Some(key) = self.keys().first() {
            self.move_key(key);
        }
        let id = self.cluster.nodes[self.to].id.as_str();
        self.set(self.to, &["NODE", id]);
        self.set(self.from, &["NODE", id]);
    }

    /// Returns the node that owns the slot until the migration finishes.
    pub fn source(&self) -> &RedisServer {
        self.cluster.node(self.from)
    }

    /// Returns the node that receives the slot.
    pub fn target(&self) -> &RedisServer {
        self.cluster.node(self.to)
    }

    fn set(&self, node: usize, words: &[&str]) {
        let slot = self.slot.to_string();
        let words = [&["CLUSTER", "SETSLOT", &slot], words].concat();
        self.cluster.node(node).command::<String>(&words);
    }
}

/// Returns a node's view of all nodes, by id, or `None` if the node does not answer.
fn known_nodes(server: &RedisServer) -> Option<BTreeMap<String, View>> {
    let text: String = server.try_command(&["CLUSTER", "NODES"]).ok()?;
    let nodes = text.lines().filter_map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        let [id, _, flags, primary, _, _, _, _, slots @ ..] = words.as_slice() else { return None };
        // Skip the entries in brackets, which describe slots that are being migrated.
        let slots = slots.iter().filter(|slots| !slots.starts_with('['));
        let view = View {
            flags: flags.trim_start_matches("myself,").to_owned(),
            primary: (*primary).to_owned(),
            slots: slots.filter_map(|slots| range(slots)).collect(),
        };
        Some(((*id).to_owned(), view))
    });
    Some(nodes.collect())
}

fn range(slots: &str) -> Option<(usize, usize)> {
    let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
    Some((first.parse().ok()?, last.parse().ok()?))
}
