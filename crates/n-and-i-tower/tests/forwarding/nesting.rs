//! The layer inside a nested router, where it sees the path without the prefix.

use axum::Router;
use axum::extract::{NestedPath, OriginalUri, Request};
use axum::routing::get;
use http::{StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use n_and_i_tower::{Body, ForwardLayer, key_after};
use tower::util::MapRequestLayer;
use tower::{Layer, ServiceExt};

use crate::clock::PacedClock;
use crate::group::{Group, Worker, status_and_text};
use crate::servers::{client, listen};
use crate::transport::serve;

/// Returns routes behind the layer. They answer with the replica's name, the whole path, and the
/// path that the handler sees.
fn rooms(worker: &Worker, name: &'static str) -> Router {
    let show = async move |OriginalUri(whole): OriginalUri, seen: Uri| {
        format!("{name} {} {}", whole.path_and_query().unwrap(), seen.path())
    };
    let forward = ForwardLayer::new(worker.clone(), key_after::<u64>("/rooms/"));
    Router::new().route("/rooms/{id}", get(show)).layer(forward)
}

/// Serves the routes that `mount` returns on an owner and on another replica. Asserts that both
/// give the `expected` answer for `path`, in both versions of HTTP.
async fn assert_answers(mount: fn(Router) -> Router, path: &str, expected: &str) {
    let group = Group::new();
    let (listener, owner) = listen().await;
    serve(listener, mount(rooms(&group.owner(&owner).await, "owner")));
    let (listener, other) = listen().await;
    serve(listener, mount(rooms(&group.bystander(), "other")));
    let _clock = PacedClock::start();
    for address in [owner, other] {
        for is_http2 in [false, true] {
            let mut builder = Client::builder(TokioExecutor::new());
            let client = builder.http2_only(is_http2).build_http::<Body>();
            let response = client.get(format!("http://{address}{path}").parse().unwrap()).await;
            let answer = status_and_text(response.unwrap()).await;
            assert_eq!(answer, (StatusCode::OK, expected.to_owned()));
        }
    }
}

/// Serves the plain routes on an owner, and those that `mount` returns on another replica. Returns
/// that replica's answer for `path`.
async fn ask_other(mount: fn(Router) -> Router, path: &str) -> String {
    let group = Group::new();
    let (listener, owner) = listen().await;
    serve(listener, rooms(&group.owner(&owner).await, "owner"));
    let (listener, other) = listen().await;
    serve(listener, mount(rooms(&group.bystander(), "other")));
    let _clock = PacedClock::start();
    let response = client().get(format!("http://{other}{path}").parse().unwrap()).await;
    status_and_text(response.unwrap()).await.1
}

#[tokio::test(start_paused = true)]
async fn a_request_reaches_the_owners_nested_route_with_its_query() {
    let mount = |rooms| Router::new().nest("/api", rooms);
    assert_answers(mount, "/api/rooms/7?a=%20", "owner /api/rooms/7?a=%20 /rooms/7").await;
}

#[tokio::test(start_paused = true)]
async fn a_route_without_the_prefix_does_not_answer_for_the_nested_one() {
    let mount = |rooms| Router::new().nest("/api", rooms).route("/rooms/{id}", get("wrong"));
    assert_answers(mount, "/api/rooms/7", "owner /api/rooms/7 /rooms/7").await;
}

#[tokio::test(start_paused = true)]
async fn the_prefix_may_have_several_levels_and_a_parameter() {
    let mount = |rooms| Router::new().nest("/{tenant}", Router::new().nest_service("/v1", rooms));
    assert_answers(mount, "/a%2Fb/v1/rooms/7", "owner /a%2Fb/v1/rooms/7 /rooms/7").await;
}

#[tokio::test(start_paused = true)]
async fn a_nested_handler_can_call_another_uri_with_its_own_head_if_it_removes_the_nested_path() {
    let mount = |rooms: Router| {
        let inner = rooms.clone();
        let lobby = async move |mut request: Request| {
            *request.uri_mut() = Uri::from_static("/rooms/7");
            request.extensions_mut().remove::<NestedPath>();
            inner.oneshot(request).await
        };
        rooms.nest("/api", Router::new().route("/lobby", get(lobby)))
    };
    assert_eq!(ask_other(mount, "/api/lobby").await, "owner /rooms/7 /rooms/7");
}

/// The owner's own path shows which URI was sent to it.
#[tokio::test(start_paused = true)]
async fn outside_a_nested_router_the_layer_forwards_a_uri_as_middleware_has_rewritten_it() {
    let mount = |rooms| {
        let rewrite = MapRequestLayer::new(|mut request: Request| {
            *request.uri_mut() = request.uri().path().to_lowercase().parse().unwrap();
            request
        });
        Router::new().fallback_service(rewrite.layer(rooms))
    };
    assert_eq!(ask_other(mount, "/ROOMS/7").await, "owner /rooms/7 /rooms/7");
}
