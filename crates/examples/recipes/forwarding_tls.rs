//! A client with which the forwarding layer reaches other replicas over TLS. Copy this file into
//! your service. `docs/partitions/forwarding.md` explains the layer, and the documentation of
//! `ForwardLayer::with_client` lists the limits of hyper's client.
//!
//! Besides the dependencies of that guide, the client needs these:
//!
//! ```toml
//! hyper-rustls = { version = "0.27", default-features = false, features = ["http1", "http2"] }
//! hyper-util = { version = "0.1", features = ["client-legacy", "tokio"] }
//! rustls = { version = "0.23", default-features = false, features = ["std"] }
//! tower = { version = "0.5", features = ["util"] }
//! ```
//!
//! These dependencies do not enable a crypto provider for `rustls`, so the client uses the provider
//! that your service already has. Choose the feature of `n-and-i-postgres` that matches this
//! provider, or `ClientConfig::builder()` panics. That feature is `rustls` for ring, and
//! `rustls-aws-lc-rs` for aws-lc-rs. If you have no provider, add the feature `aws-lc-rs` to
//! `rustls`.

use std::time::Duration;

use axum::http::{Request, Version};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use n_and_i_tower::{Body, ForwardLayer};

/// Makes `layer` forward its requests over TLS, with the roots and the identity in `tls`.
pub(crate) fn with_tls(layer: ForwardLayer, tls: rustls::ClientConfig) -> ForwardLayer {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(Duration::from_secs(1)));
    let https = |tls| HttpsConnectorBuilder::new().with_tls_config(tls).https_only();

    // If the owner offers HTTP/2, this client puts all requests on one connection.
    let connector = https(tls.clone()).enable_all_versions().wrap_connector(tcp.clone());
    let shared_client = Client::builder(TokioExecutor::new()).build(connector);

    let connector = https(tls).enable_http1().wrap_connector(tcp);
    let http1_client = Client::builder(TokioExecutor::new()).build(connector);

    layer.with_client(tower::service_fn(move |request| {
        let client = if needs_http1(&request) { &http1_client } else { &shared_client };
        client.request(request)
    }))
}

/// Returns whether a request arrived over HTTP/1.1, and would fail if sent over HTTP/2.
///
/// WebSocket connections and requests with large headers must stay on HTTP/1.1. HTTP/2 has no
/// `Upgrade` header, and one caller's large headers can break the connection that callers share.
///
/// Keep all other requests on HTTP/2. If the owner closes an old connection while a request is
/// already on its way, only HTTP/2 can prove that the request has not run, so that the layer can
/// retry it safely.
fn needs_http1(request: &Request<Body>) -> bool {
    // Over HTTP/2, hyper's server accepts a head of 16 KiB, and counts 32 extra bytes per header.
    const MAX_HEAD_SIZE: usize = 12_000;

    if request.version() != Version::HTTP_11 {
        return false;
    }
    let mut head_size = request.uri().to_string().len();
    for (name, value) in request.headers() {
        head_size += name.as_str().len() + value.len();
    }
    head_size > MAX_HEAD_SIZE || request.headers().contains_key("upgrade")
}
