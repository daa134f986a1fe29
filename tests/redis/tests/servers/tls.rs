//! Servers with TLS, whose certificates come from a private CA.

use std::fs;
use std::pin::pin;
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{Config, RegistrationError};
use n_and_i_core_support::damage::reveals;
use n_and_i_redis::{ConnectError, Locator, RedisRegistry};
use n_and_i_test_support::{
    FaultProxy, Group, Log, Port, RedisCluster, RedisServer, Sentinel, eventually_async,
    has_run_without_system_roots,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::connections::works;
use crate::register;

const PATIENCE: Duration = Duration::from_secs(60);

/// The PEM files of a new CA, and of a server and a client that it has signed.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        // This fails if another test of the process has installed it.
        #[allow(deprecated, reason = "since rustls 0.23.48. ring builds faster")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let files = Self(tempfile::tempdir().unwrap());
        let mut parameters = CertificateParams::new([]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate for self-signed if its issuer has the same name.
        parameters.distinguished_name.push(DnType::CommonName, "private CA");
        let ca = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
        fs::write(files.path("ca.crt"), ca.pem()).unwrap();
        for (owner, name) in [("server", "127.0.0.1"), ("client", "worker")] {
            let key = KeyPair::generate().unwrap();
            let parameters = CertificateParams::new([name.to_owned()]).unwrap();
            let certificate = parameters.signed_by(&key, &ca).unwrap();
            fs::write(files.path(&format!("{owner}.crt")), certificate.pem()).unwrap();
            fs::write(files.path(&format!("{owner}.key")), key.serialize_pem()).unwrap();
        }
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Makes the server also listen on `port`, where it demands a client certificate.
    fn enable_tls(&self, server: &RedisServer, port: &Port) {
        for (setting, value) in [
            ("tls-cert-file", self.path("server.crt")),
            ("tls-key-file", self.path("server.key")),
            ("tls-ca-cert-file", self.path("ca.crt")),
            ("tls-port", port.number().to_string()),
        ] {
            server.command::<()>(&["CONFIG", "SET", setting, &value]);
        }
    }

    /// Returns a URL that names the client's files.
    fn url(&self, port: &Port) -> String {
        let [ca, certificate, key] =
            ["ca.crt", "client.crt", "client.key"].map(|name| self.path(name));
        let query = format!("ssl_ca_certs={ca}&ssl_certfile={certificate}&ssl_keyfile={key}");
        format!("rediss://127.0.0.1:{}?{query}", port.number())
    }
}

#[tokio::test]
async fn tls_works_with_a_private_certificate_authority_only_if_it_is_trusted() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server, port) = (Files::new(), RedisServer::start(), Port::claim());
    files.enable_tls(&server, &port);
    server.command::<()>(&["CONFIG", "SET", "tls-auth-clients", "no"]);

    let url = format!("rediss://127.0.0.1:{}/", port.number());
    let certificates = redis::TlsCertificates {
        client_tls: None,
        root_cert: Some(fs::read(files.path("ca.crt")).unwrap()),
    };
    let client = redis::Client::build_with_tls(url.as_str(), certificates).unwrap();
    works(RedisRegistry::from_client(client)).await;

    // An authority that is not trusted is an error, not a panic.
    let error = RedisRegistry::connect(&url).await.unwrap_err();
    assert!(error.to_string().contains("SSL_CERT_FILE"), "{error}");
    let cluster = redis::cluster::ClusterClientBuilder::new([url.as_str()]);
    for registry in [
        RedisRegistry::from_cluster(cluster).unwrap(),
        RedisRegistry::from_client(redis::Client::open(url.as_str()).unwrap()),
    ] {
        let error = register(&registry).await.unwrap_err();
        assert!(format!("{error:?}").contains("invalidate_cert_bundle"), "{error:?}");
    }
}

#[tokio::test]
async fn files_may_start_with_a_byte_order_mark() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server, port) = (Files::new(), RedisServer::start(), Port::claim());
    files.enable_tls(&server, &port);
    for path in ["ca.crt", "client.crt", "client.key"].map(|name| files.path(name)) {
        fs::write(&path, format!("\u{feff}{}", fs::read_to_string(&path).unwrap())).unwrap();
    }
    timeout(PATIENCE, RedisRegistry::connect(files.url(&port))).await.unwrap().unwrap();
}

/// This server demands no client certificate, so it would accept a client that skipped its own.
#[tokio::test]
async fn connect_names_an_unusable_file_and_waits_for_it_without_connecting() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server, port) = (Files::new(), RedisServer::start(), Port::claim());
    files.enable_tls(&server, &port);
    server.command::<()>(&["CONFIG", "SET", "tls-auth-clients", "no"]);
    let proxy = FaultProxy::start(port.number());
    let url =
        files.url(&port).replace(&format!(":{}?", port.number()), &format!(":{}?", proxy.port()));
    let late = files.path("sesame");
    for (file, parameter) in
        [("ca.crt", "ssl_ca_certs"), ("client.crt", "ssl_certfile"), ("client.key", "ssl_keyfile")]
    {
        let (log, connections) = (Log::default(), proxy.connections());
        let _logging = tracing::subscriber::set_default(log.clone());
        let mut connecting = pin!(RedisRegistry::connect(url.replace(file, "sesame")));
        let warning = tokio::select! {
            ended = &mut connecting => panic!("{parameter}: {ended:?}"),
            warning = eventually_async("it waits", || log.find("waiting for Redis")) => warning,
        };
        let error = &warning.fields["error"];
        assert!(error.contains(&format!("{parameter} cannot be read")), "{error}");
        assert!(error.contains("correct the file, or remove the parameter"), "{error}");
        assert!(!reveals(&format!("{warning:?}"), "sesame"), "{warning:?}");
        assert_eq!(proxy.connections(), connections, "{parameter}");

        fs::copy(files.path(file), &late).unwrap();
        timeout(PATIENCE, connecting).await.unwrap().unwrap();
        fs::remove_file(&late).unwrap();
    }
}

#[tokio::test]
async fn a_request_fails_for_as_long_as_a_file_is_damaged() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server, port) = (Files::new(), RedisServer::start(), Port::claim());
    files.enable_tls(&server, &port);
    server.command::<()>(&["CONFIG", "SET", "tls-auth-clients", "no"]);
    let registry = RedisRegistry::from_locator(Locator::new(&files.url(&port)).unwrap());
    let key = fs::read(files.path("client.key")).unwrap();
    fs::write(files.path("client.key"), &key[..key.len() / 2]).unwrap();
    let error = register(&registry).await.unwrap_err();
    assert!(matches!(error, RegistrationError::NotExecuted(_)), "{error:?}");
    assert!(error.to_string().contains("ssl_keyfile holds no unencrypted key"), "{error}");

    fs::write(files.path("client.key"), key).unwrap();
    register(&registry).await.unwrap();
}

#[tokio::test]
async fn a_parameter_with_an_empty_value_names_no_file() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server, port) = (Files::new(), RedisServer::start(), Port::claim());
    files.enable_tls(&server, &port);
    server.command::<()>(&["CONFIG", "SET", "tls-auth-clients", "no"]);
    let mut url = files.url(&port);
    for file in ["client.crt", "client.key"] {
        url = url.replace(&files.path(file), "");
    }
    timeout(PATIENCE, RedisRegistry::connect(url)).await.unwrap().unwrap();
}

#[tokio::test]
async fn the_suggested_url_of_a_sentinel_keeps_tls_and_works_with_a_password() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server) = (Files::new(), RedisServer::start());
    let [server_port, sentinel_port] = [(); 2].map(|()| Port::claim());
    files.enable_tls(&server, &server_port);
    server.command::<()>(&["CONFIG", "SET", "tls-auth-clients", "no"]);
    let settings = format!(
        "tls-port {}\ntls-cert-file {}\ntls-key-file {}\ntls-auth-clients no",
        sentinel_port.number(),
        files.path("server.crt"),
        files.path("server.key"),
    );
    let sentinel = Sentinel::watching(server_port.number(), &settings);
    let plain = files.url(&sentinel_port);
    let error = RedisRegistry::connect(&plain).await.unwrap_err();
    let ConnectError::IsSentinel { url, .. } = error else { panic!("{error}") };
    assert!(url.starts_with("rediss+sentinel://"), "{url}");

    sentinel.command(&["ACL", "SETUSER", "default", ">secret"]);
    let (_, query) = plain.split_once('?').unwrap();
    RedisRegistry::connect(format!("{url}?{query}&sentinel_password=secret")).await.unwrap();
}

/// Outside a Tokio runtime, redis-rs connects through smol.
#[test]
fn connect_on_smol_sends_the_client_certificate_and_checks_the_server() {
    if has_run_without_system_roots() {
        return;
    }
    let (files, server, port) = (Files::new(), RedisServer::start(), Port::claim());
    files.enable_tls(&server, &port);
    let registry = block_on(RedisRegistry::connect(files.url(&port))).unwrap();
    block_on(register(&registry)).unwrap();

    let foreign = Files::new();
    for url in [foreign.url(&port), files.url(&port).replace("127.0.0.1", "localhost")] {
        let error = block_on(RedisRegistry::connect(url)).unwrap_err();
        assert!(error.to_string().contains("invalid peer certificate"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "real fault scenario"]
async fn a_group_outlives_the_urls_node_in_a_cluster_that_demands_client_certificates() {
    const URLS_NODE: usize = 0;
    const GROUPS_NODE: usize = 1;
    if has_run_without_system_roots() {
        return;
    }
    let (files, mut cluster) = (Files::new(), RedisCluster::start());
    let ports = [(); 3].map(|()| Port::claim());
    for (node, port) in ports.iter().enumerate() {
        cluster.announce(node, port.number());
        let server = cluster.node(node);
        files.enable_tls(server, port);
        server.command::<()>(&["CONFIG", "SET", "cluster-require-full-coverage", "no"]);
    }
    let registry = RedisRegistry::connect(files.url(&ports[URLS_NODE])).await.unwrap();
    let name = cluster.name_served_by(GROUPS_NODE, "tls");
    let config = Config::new(name, Duration::from_secs(1)).unwrap().with_gap(0.4).unwrap();
    let mut group = Group::new();
    group.join(registry.clone(), &config);
    group.settled().await;

    cluster.kill(URLS_NODE);
    cluster.node(GROUPS_NODE).command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    // The group can settle with another worker only through a new connection.
    group.join(registry, &config);
    group.settled().await;
    group.check();
}
