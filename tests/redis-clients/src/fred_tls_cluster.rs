//! Which nodes of a cluster with TLS a `FredRegistry` asks when it reconnects.

use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use fred::prelude::{Builder, Config as FredConfig};
use fred::types::config::{ClusterDiscoveryPolicy, TlsConfig, TlsHostMapping};
use libtest_mimic::Trial;
use n_and_i::{Config, PairStore, RegistrationError, Request, Stamp};
use n_and_i_fred::FredRegistry;
use n_and_i_test_support::{FaultProxy, RedisCluster, eventually};

use crate::endpoint::trusting;
use crate::executor::{Executor, Runtime};
use crate::scenario;
use crate::tls::TlsProxy;

/// The variable that gives a child process its directory of root certificates.
const ROOTS: &str = "N_AND_I_TEST_ROOTS";
const OF_CONNECT: &str =
    "fred in a cluster with TLS: connect does not go back to the URL's address";

pub(crate) fn trials() -> Vec<Trial> {
    let of_dedicated = "fred in a cluster with TLS: a client with DefaultHost reconnects";
    vec![
        scenario(of_dedicated.to_owned(), default_host_reconnects),
        scenario(OF_CONNECT.to_owned(), connect_keeps_to_the_discovered_nodes),
    ]
}

/// A cluster whose nodes announce the IP address and the port of a proxy for TLS.
struct TlsCluster {
    cluster: RedisCluster,
    proxies: [TlsProxy; 3],
    executor: Executor,
}

impl TlsCluster {
    /// Starts a cluster whose certificates have these names.
    fn start(names: &[&str]) -> Self {
        let mut cluster = RedisCluster::start();
        let proxies = [0, 1, 2].map(|node| {
            let proxy = TlsProxy::with_names(cluster.node(node).port(), names);
            cluster.announce(node, proxy.port());
            proxy
        });
        cluster.prevent_failover();
        Self { cluster, proxies, executor: Executor::start(Runtime::Tokio) }
    }

    fn authorities(&self) -> String {
        self.proxies.each_ref().map(TlsProxy::authority).concat()
    }

    fn close_connections(&self) {
        for node in 0..self.proxies.len() {
            self.cluster.node(node).command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
    }

    fn register(&self, registry: &FredRegistry) -> Result<(), RegistrationError> {
        let registry = registry.clone();
        self.executor.run(async move {
            let config = Config::new("tls", Duration::from_secs(60)).expect("a good name");
            let request = Request::new(config.group(), Stamp::from_u128(1), None);
            registry.register(request).await.map(drop)
        })
    }
}

/// If fred first asks a discovered node, it expects each certificate to name an IP address.
fn default_host_reconnects() {
    let site = TlsCluster::start(&["localhost"]);
    let url = format!("redis-cluster://localhost:{}", site.proxies[0].port());
    let mut config = FredConfig::from_url(&url).expect("a good URL");
    let hostnames = TlsHostMapping::DefaultHost;
    config.tls = Some(TlsConfig { hostnames, ..trusting(&site.authorities()) });
    let policy = ClusterDiscoveryPolicy::UseCache;
    config.server.set_cluster_discovery_policy(policy).expect("a cluster");
    let client = Builder::from_config(config).build().expect("a good configuration");
    let registry = FredRegistry::dedicated(client).expect("a thread");
    site.register(&registry).expect("the first attempt asks the configured name");

    site.close_connections();
    eventually("the registry reconnects", || site.register(&registry).ok());
}

/// Another cluster may have taken over that address.
fn connect_keeps_to_the_discovered_nodes() {
    let Some(roots) = env::var_os(ROOTS) else { return repeat_with_roots(OF_CONNECT) };
    let site = TlsCluster::start(&["localhost", "127.0.0.1"]);
    fs::write(Path::new(&roots).join("roots.pem"), site.authorities()).expect("a file");
    let set_user = |node, state| {
        let words = ["ACL", "SETUSER", "worker", state, ">sesame", "~*", "+@all"];
        site.cluster.node(node).command::<()>(&words);
    };
    (0..3).for_each(|node| set_user(node, "on"));
    let address = FaultProxy::start(site.proxies[0].port());
    // fred sorts the hosts, and `localhost` comes after the nodes' IP address.
    let url = format!("rediss-cluster://worker:sesame@localhost:{}", address.port());
    let registry = site.executor.run(FredRegistry::connect(url)).expect("a good URL");
    let opened = address.connections();

    set_user(2, "off");
    site.close_connections();
    for _ in 0..4 {
        site.register(&registry).expect_err("a new client must reach every primary");
    }
    set_user(2, "on");
    eventually("the registry reconnects", || site.register(&registry).ok());
    assert_eq!(address.connections(), opened);
}

/// Runs a test in a child process whose root certificates are in a new, empty directory.
/// `FredRegistry::connect` takes its roots only from the environment.
fn repeat_with_roots(test: &str) {
    let roots = tempfile::tempdir().expect("a directory");
    let mut child = Command::new(env::current_exe().expect("the path of this program"));
    child.args(["--ignored", "--exact", test]).env("SSL_CERT_DIR", roots.path());
    child.env(ROOTS, roots.path());
    let output = child.output().expect("this program starts");
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}
