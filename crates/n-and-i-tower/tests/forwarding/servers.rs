//! Servers and clients on the loopback interface.

use std::convert::Infallible;

use axum::Router;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use n_and_i_tower::{Body, ForwardLayer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tower::{Layer, Service};

use crate::group::{Group, layer};

pub(crate) async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Serves `router` with axum on an owner and on another worker. Returns the other's address.
pub(crate) async fn in_front_of(router: Router) -> String {
    let (listener, address) = listen().await;
    let (owner, forward) = Group::with_owner(&address).await;
    tokio::spawn(axum::serve(listener, router.clone().layer(layer(&owner))).into_future());
    let (listener, address) = listen().await;
    tokio::spawn(axum::serve(listener, router.layer(forward)).into_future());
    address
}

/// Serves a layer that must forward everything with plain hyper, and returns its address.
pub(crate) async fn front(layer: ForwardLayer) -> String {
    let (listener, address) = listen().await;
    let service = layer.layer(tower::service_fn(never_local));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_connection(stream, service.clone()));
        }
    });
    address
}

pub(crate) async fn never_local(_: Request<Body>) -> Result<Response<Body>, Infallible> {
    panic!("the request was served locally")
}

pub(crate) async fn serve_connection<S>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    service: S,
) where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    let (io, service) = (TokioIo::new(stream), TowerToHyperService::new(service));
    let mut server = auto::Builder::new(TokioExecutor::new());
    // WebSockets over HTTP/2 need it.
    server.http2().enable_connect_protocol();
    server.serve_connection_with_upgrades(io, service).await.ok();
}

pub(crate) fn client() -> Client<HttpConnector, Body> {
    Client::builder(TokioExecutor::new()).build_http()
}
