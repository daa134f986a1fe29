//! The feature `rustls-aws-lc-rs` gives TLS, and leaves a service's own use of rustls alone.
// With both features, rustls has two providers, and cannot choose one.
#![cfg(not(feature = "rustls"))]

use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{PostgresServer, has_run_without_system_roots};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;

#[tokio::test]
async fn connecting_with_tls_leaves_the_default_rustls_provider_to_the_application() {
    if has_run_without_system_roots() {
        return;
    }
    // The tunnel verifies both certificates. Without a root file, sqlx makes the TLS connection.
    for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        parameters.is_ca = is_ca;
        let certificate = parameters.self_signed(&key).unwrap().pem();
        let files = [("server.crt", &*certificate), ("server.key", &key.serialize_pem())];
        let server = PostgresServer::start_with_files(&["ssl=on"], &files);

        let root = server.data().join("server.crt");
        let url = server.url("postgres");
        PostgresRegistry::connect_url(&format!("{url}?sslmode=require")).await.unwrap();
        let url = format!("{url}?sslmode=verify-full&sslrootcert={}", root.display());
        PostgresRegistry::connect_url(&url).await.unwrap();
    }
    assert!(CryptoProvider::get_default().is_none(), "the library installs no provider");
    // This panics if rustls has two providers.
    #[allow(deprecated, reason = "services still call it")]
    let _ = ClientConfig::builder();
}
