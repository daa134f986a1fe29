//! Small GET requests by HTTP/1.1, over loopback connections that stay open.
//!
//! The count includes every server that a request passes, and a caller that does as little as
//! possible.

use std::net::SocketAddr;

use axum::routing::get;
use axum::serve::ListenerExt;
use axum::{Router, extract};
use n_and_i::Shards;
use n_and_i_tokio::TestRegistry;
use n_and_i_tower::{ForwardLayer, key_after};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::group::{self, count};

const CONNECTIONS: u32 = 16;
const ROUNDS: u32 = 100;
pub(crate) const REQUESTS: u32 = CONNECTIONS * ROUNDS;

pub(crate) fn plain_axum() {
    count_requests(async {
        let (listener, address) = listen().await;
        serve(listener, router());
        address
    });
}

pub(crate) fn local() {
    count_requests(async { start_replica(&TestRegistry::new()).await });
}

pub(crate) fn forwarded() {
    count_requests(async {
        let registry = TestRegistry::new();
        // The group's only partition stays with the first replica.
        start_replica(&registry).await;
        start_replica(&registry).await
    });
}

/// Counts requests to the address that `start_servers` returns.
fn count_requests(start_servers: impl Future<Output = SocketAddr>) {
    let runtime = group::runtime();
    let mut connections = runtime.block_on(async {
        let address = start_servers.await;
        // Virtual time would jump to the next timeout whenever all tasks wait for their sockets.
        tokio::time::resume();
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS {
            connections.push(TcpStream::connect(address).await.expect("the server listens"));
        }
        // This fills the layer's cache of owners and its pool of connections.
        send_requests(&mut connections, 10).await;
        connections
    });
    count(&runtime, send_requests(&mut connections, ROUNDS));
}

/// Sends one request on each connection in each round.
async fn send_requests(connections: &mut [TcpStream], rounds: u32) {
    let mut response = Vec::with_capacity(1_024);
    for _ in 0..rounds {
        for connection in &mut *connections {
            let request = b"GET /scores/7 HTTP/1.1\r\nhost: scores\r\n\r\n";
            connection.write_all(request).await.expect("the server reads");
        }
        for connection in &mut *connections {
            response.clear();
            while !response.ends_with(b"\r\n\r\n7") {
                let read = connection.read_buf(&mut response).await.expect("the server answers");
                assert!(read > 0, "the server closed the connection");
                assert!(response.starts_with(b"HTTP/1.1 200"), "{}", response.escape_ascii());
            }
        }
    }
}

/// Starts a worker and its server, in a group with one partition.
async fn start_replica(registry: &TestRegistry) -> SocketAddr {
    let (listener, address) = listen().await;
    let config = group::config(1).with_address(address.to_string()).expect("a valid address");
    let peers = registry.discover(config).expect("a runtime");
    let shards = Shards::new(peers.handle());
    let layer = ForwardLayer::new(shards.clone(), key_after::<u64>("/scores/"));
    serve(listener, router().layer(layer));
    tokio::spawn(
        peers.run_each(async move |partition| shards.serve_without_save(&partition, ()).await),
    );
    group::settle().await;
    address
}

fn router() -> Router {
    let score = async |extract::Path(id): extract::Path<u64>| id.to_string();
    Router::new().route("/scores/{id}", get(score))
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    (listener, address)
}

fn serve(listener: TcpListener, router: Router) {
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    tokio::spawn(axum::serve(listener, router).into_future());
}
