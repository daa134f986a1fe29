//! What the guide recommends for a service mesh, with a small proxy in the role of its sidecar.

use std::io;

use axum::Router;
use axum::extract::Request;
use http::header::HOST;
use http::{Response, StatusCode};
use n_and_i_test_support::Port;
use n_and_i_tower::{Body, ForwardLayer};
use tower::{BoxError, Layer, ServiceExt, service_fn};

use crate::clock::PacedClock;
use crate::group::{Group, crash, layer, status_and_text};
use crate::servers::{client, listen, never_local};

/// Carries the address that a connection was meant for, which a real sidecar learns from the
/// kernel.
const DESTINATION: &str = "x-destination";
const CONNECT_FAILED: &str = "x-connect-failed";

/// Starts a proxy that sends each request to the address in the header `route_by`, and that turns a
/// failed connect into a response.
async fn start_sidecar(route_by: &'static str) -> String {
    let (listener, address) = listen().await;
    let proxy = Router::new().fallback(async move |mut request: Request| {
        let destination = request.headers()[route_by].to_str().unwrap();
        *request.uri_mut() = format!("http://{destination}{}", request.uri()).parse().unwrap();
        match client().request(request.map(Body::new)).await {
            Ok(response) => response.map(Body::new),
            Err(error) => {
                assert!(error.is_connect(), "{error:?}");
                let response = Response::builder().status(503).header(CONNECT_FAILED, "1");
                response.body(Body::default()).unwrap()
            }
        }
    });
    tokio::spawn(axum::serve(listener, proxy).into_future());
    address
}

/// Sends a request as the kernel would redirect it.
async fn intercepted(
    sidecar: &str,
    mut request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let destination = request.uri().authority().unwrap().as_str().try_into()?;
    request.headers_mut().insert(DESTINATION, destination);
    *request.uri_mut() = format!("http://{sidecar}{}", request.uri().path()).parse()?;
    Ok(client().request(request).await?.map(Body::new))
}

/// Whether the client turns the "connect failed" response of the sidecar into a connection error.
#[derive(Clone, Copy, PartialEq)]
enum Failures {
    Mapped,
    PassedOn,
}

fn through(sidecar: String, layer: ForwardLayer, failures: Failures) -> ForwardLayer {
    let maps_failures = failures == Failures::Mapped;
    layer.with_client(service_fn(move |request| {
        let sidecar = sidecar.clone();
        async move {
            let response = intercepted(&sidecar, request).await?;
            if maps_failures && response.headers().contains_key(CONNECT_FAILED) {
                return Err(io::Error::from(io::ErrorKind::ConnectionRefused).into());
            }
            Ok::<_, BoxError>(response)
        }
    }))
}

async fn get(forward: ForwardLayer, host: &str) -> (StatusCode, String) {
    let request = Request::get("/key").header(HOST, host).body(Body::default()).unwrap();
    status_and_text(forward.layer(service_fn(never_local)).oneshot(request).await.unwrap()).await
}

#[tokio::test(start_paused = true)]
async fn requests_survive_an_owner_crash_if_the_sidecar_is_bypassed_or_its_errors_mapped() {
    let closed_port = Port::claim();
    let group = Group::new();
    let owner = group.owner(&format!("127.0.0.1:{}", closed_port.number())).await;
    let _clock = PacedClock::start();
    let forward = layer(&group.bystander());
    let sidecar = start_sidecar(DESTINATION).await;
    assert_eq!(
        get(through(sidecar.clone(), forward.clone(), Failures::PassedOn), "shop").await.0,
        503
    );

    crash(&owner);
    let (listener, address) = listen().await;
    let successor =
        Router::new().fallback(async || "successor").layer(layer(&group.join(&address)));
    tokio::spawn(axum::serve(listener, successor).into_future());
    let mapped = through(sidecar, forward.clone(), Failures::Mapped);
    let (mapped, bypassing) = tokio::join!(get(mapped, "shop"), get(forward, "shop"));
    assert_eq!([mapped.1, bypassing.1], ["successor", "successor"]);
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_routes_by_host_must_be_bypassed() {
    let group = Group::new();
    let (listener, address) = listen().await;
    let owner = Router::new().fallback(async || "owner").layer(layer(&group.owner(&address).await));
    let _clock = PacedClock::start();
    tokio::spawn(axum::serve(listener, owner).into_future());
    // The service's name leads to a replica that is not the owner.
    let (listener, service) = listen().await;
    let other = Router::new().fallback(async || "other").layer(layer(&group.bystander()));
    tokio::spawn(axum::serve(listener, other).into_future());

    let forward = layer(&group.bystander());
    assert_eq!(get(forward.clone(), &service).await.1, "owner");
    let impatient = forward.with_timeout(std::time::Duration::from_secs(1));
    let (status, text) =
        get(through(start_sidecar("host").await, impatient, Failures::Mapped), &service).await;
    // 504 if the deadline falls into an attempt.
    assert!(status == 504 || text.contains("another worker answers"), "{status} {text}");
}
