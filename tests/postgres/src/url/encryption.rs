//! A failed handshake never weakens TLS, and only the settings that need the tunnel use it.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::{fs, thread};

use n_and_i_postgres::{
    DatabaseUrl, PostgresRegistry, PostgresStorage, open_connection, parse_url,
};
use n_and_i_test_support::{PostgresServer, has_run_without_system_roots};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, ServerConnection, SupportedProtocolVersion};
use sqlx::{PgConnection, PgPool};

use super::{connect, tls_only_server};
use crate::{ask, pool};

/// An X.509 version 1 certificate and its key.
const VERSION_1: &str =
    include_str!("../../../../crates/n-and-i-cli/tests/program/connection/version-1.pem");

type Counters = PostgresStorage<i64, i64>;

/// Starts a server that has a version 1 certificate, and also accepts logins without TLS.
fn version_1_server(protocol: &str) -> PostgresServer {
    let limits = ["min", "max"].map(|end| format!("ssl_{end}_protocol_version={protocol}"));
    let files = [("server.crt", VERSION_1), ("server.key", VERSION_1)];
    let options = ["ssl=on", "log_connections=on", &limits[0], &limits[1]];
    PostgresServer::start_with_files(&options, &files)
}

/// Connects in each way that takes a URL. The connections stay open until the result is dropped.
async fn connect_in_each_way(url: &str) -> (PostgresRegistry, Counters, PgConnection) {
    let registry = connect(url).await.expect(url);
    let storage = Counters::connect_url(url, "counters").await.expect(url);
    (registry, storage, DatabaseUrl::parse(url).unwrap().open_connection().await.expect(url))
}

#[tokio::test]
async fn a_version_1_certificate_encrypts_the_connection_if_the_settings_verify_nothing() {
    if has_run_without_system_roots() {
        return;
    }
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let server = version_1_server(protocol);
        let url = server.url("postgres");
        let admin = pool(&format!("{url}?sslmode=disable"), 1);
        for query in ["", "&sslmode=prefer", "&sslmode=require"] {
            let _open = connect_in_each_way(&format!("{url}?application_name=worker{query}")).await;
            let protocols = "SELECT string_agg(DISTINCT coalesce(version, 'plain text'), ', ')
                FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = 'worker'";
            assert_eq!(ask(&admin, protocols).await, protocol, "{query}");
        }
    }
}

#[tokio::test]
async fn a_version_1_certificate_is_refused_if_it_must_be_verified_or_there_is_no_tunnel() {
    if has_run_without_system_roots() {
        return;
    }
    let server = version_1_server("TLSv1.3");
    let url = server.url("postgres");
    let root = server.data().join("server.crt");
    let mut errors = Vec::new();
    for query in [
        "sslmode=verify-full".to_owned(),
        format!("sslmode=require&sslrootcert={}", root.display()),
        format!("sslmode=verify-ca&sslrootcert={}", root.display()),
    ] {
        let url = format!("{url}?{query}");
        errors.push(connect(&url).await.unwrap_err().to_string());
        errors.push(Counters::connect_url(&url, "counters").await.unwrap_err().to_string());
    }
    let options = parse_url(&url).unwrap();
    errors.push(open_connection(&options).await.unwrap_err().to_string());
    let pool = PgPool::connect_lazy_with(options);
    errors.push(PostgresRegistry::connect(&pool).await.unwrap_err().to_string());
    errors.push(Counters::connect(&pool, "counters").await.unwrap_err().to_string());
    for error in errors {
        assert!(error.contains("X.509 version 1") && error.contains("-extfile"), "{error}");
    }
    assert!(!server.output().contains("connection authorized"), "{}", server.output());
}

/// The tunnel costs throughput.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_usual_certificate_needs_the_tunnel_only_with_a_root_file() {
    if has_run_without_system_roots() {
        return;
    }
    let has_tunnel = || {
        let threads = fs::read_dir("/proc/self/task").unwrap().flatten();
        let mut names = threads.flat_map(|thread| fs::read_to_string(thread.path().join("comm")));
        names.any(|name| name.trim_end() == "n-and-i-tls")
    };
    let (server, directory) = tls_only_server();
    let url = server.url("postgres");
    for query in ["", "?sslmode=require"] {
        let _open = connect_in_each_way(&format!("{url}{query}")).await;
        assert!(!has_tunnel(), "{query}");
    }
    let root = directory.path().join("server.pem");
    let _open = connect_in_each_way(&format!("{url}?sslrootcert={}", root.display())).await;
    assert!(has_tunnel());
}

/// Starts a mock server that accepts one connection. Returns its port, and a thread that returns
/// whether the client has completed the handshake.
fn start_handshake(
    protocol: &'static SupportedProtocolVersion,
    certificate: &rcgen::Certificate,
    key: &rcgen::KeyPair,
) -> (u16, thread::JoinHandle<bool>) {
    #[allow(deprecated, reason = "it is the provider of the feature `rustls`")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let key = provider.key_provider.load_private_key(key).unwrap();
    let identity = CertifiedKey::new(vec![certificate.der().clone()], key);
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[protocol])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let mut ssl_request = [0; 8];
        socket.read_exact(&mut ssl_request).unwrap();
        socket.write_all(b"S").unwrap();
        let mut tls = ServerConnection::new(Arc::new(config)).unwrap();
        tls.complete_io(&mut socket).is_ok()
    });
    (port, server)
}

/// PostgreSQL does not start with a key that does not match its certificate, so this needs a mock.
#[tokio::test]
async fn with_a_root_file_the_server_must_have_the_key_of_its_certificate() {
    if has_run_without_system_roots() {
        return;
    }
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let other_key = rcgen::KeyPair::generate().unwrap();
    let root = tempfile::NamedTempFile::new().unwrap();
    fs::write(&root, own.cert.pem()).unwrap();
    for protocol in [&TLS12, &TLS13] {
        for mode in ["require", "verify-ca", "verify-full"] {
            for (key, is_right) in [(&own.signing_key, true), (&other_key, false)] {
                let (port, server) = start_handshake(protocol, &own.cert, key);
                let query = format!("sslmode={mode}&sslrootcert={}", root.path().display());
                let url = DatabaseUrl::parse(&format!("postgres://me@127.0.0.1:{port}/db?{query}"));
                let error = url.unwrap().open_connection().await.unwrap_err();
                let case = format!("{protocol:?}, {mode}: {error}");
                assert_eq!(server.join().unwrap(), is_right, "{case}");
                assert_eq!(format!("{error:?}").contains("BadSignature"), !is_right, "{case}");
            }
        }
    }
}
