//! Where a check of the client's address must stand, as the guide says.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use n_and_i_tower::{Body, ForwardLayer};

use crate::clock::PacedClock;
use crate::group::{Group, layer};
use crate::servers::listen;

/// The replicas have this address too.
const INSIDER: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const OUTSIDER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

async fn admit_insiders(peer: ConnectInfo<SocketAddr>, request: Request, next: Next) -> Response {
    if peer.ip() == INSIDER {
        next.run(request).await
    } else {
        StatusCode::FORBIDDEN.into_response()
    }
}

/// Serves an owner and a replica that forwards to it. Returns their addresses in that order.
async fn serve(add_layers: impl Fn(Router, ForwardLayer) -> Router) -> [String; 2] {
    let (at_owner, owner_address) = listen().await;
    let (at_other, other_address) = listen().await;
    let (owner, forward) = Group::with_owner(&owner_address).await;
    for (listener, layer) in [(at_owner, layer(&owner)), (at_other, forward)] {
        let router = add_layers(Router::new().fallback(async || "secret"), layer);
        let service = router.into_make_service_with_connect_info::<SocketAddr>();
        tokio::spawn(axum::serve(listener, service).into_future());
    }
    [owner_address, other_address]
}

/// Returns the status that a client at `source` gets from each replica.
async fn statuses(source: IpAddr, replicas: &[String; 2]) -> Vec<u16> {
    let mut connector = HttpConnector::new();
    connector.set_local_address(Some(source));
    let client = Client::builder(TokioExecutor::new()).build::<_, Body>(connector);
    let mut statuses = Vec::new();
    for replica in replicas {
        let response = client.get(format!("http://{replica}/key").parse().unwrap()).await;
        statuses.push(response.unwrap().status().as_u16());
    }
    statuses
}

#[tokio::test(start_paused = true)]
async fn an_access_check_outside_the_forward_layer_rejects_outsiders_on_every_replica() {
    let _clock = PacedClock::start();
    let replicas =
        serve(|routes, forward| routes.layer(forward).layer(from_fn(admit_insiders))).await;
    assert_eq!(statuses(INSIDER, &replicas).await, [200, 200]);
    assert_eq!(statuses(OUTSIDER, &replicas).await, [403, 403]);
}

#[tokio::test(start_paused = true)]
async fn an_access_check_inside_the_forward_layer_admits_a_forwarded_outsider() {
    let _clock = PacedClock::start();
    let replicas =
        serve(|routes, forward| routes.layer(from_fn(admit_insiders)).layer(forward)).await;
    assert_eq!(statuses(OUTSIDER, &replicas).await, [403, 200]);
}
