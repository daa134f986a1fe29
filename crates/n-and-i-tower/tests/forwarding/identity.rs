//! A forwarded request runs only on the worker that it is meant for, whoever has its address.

use std::convert::identity;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use http::{StatusCode, Version};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use n_and_i_test_support::eventually_async;
use n_and_i_tower::{Body, ForwardLayer};
use tower::{Layer, ServiceExt, service_fn};

use crate::clock::PacedClock;
use crate::decisions::{ask, delivering};
use crate::group::{Group, Worker, crash, layer, status_and_text};
use crate::servers::{listen, never_local};

fn answering(name: &'static str, layer: ForwardLayer) -> Router {
    Router::new().fallback(async move || name).layer(layer)
}

async fn get(forward: &ForwardLayer, version: Version) -> (StatusCode, String) {
    let request = Request::get("/key").version(version).body(Body::default()).unwrap();
    status_and_text(forward.layer(service_fn(never_local)).oneshot(request).await.unwrap()).await
}

/// The server stays, so that even the pooled connections lead to the address's next user.
async fn passes_to_a_stranger(stranger: impl FnOnce(&Worker) -> ForwardLayer) {
    let (listener, address) = listen().await;
    let (production, staging) = (Group::new(), Group::new());
    let (owner, staging_owner) = tokio::join!(production.owner(&address), staging.owner(&address));
    let _clock = PacedClock::start();
    let at_address = Arc::new(Mutex::new(answering("owner", layer(&owner))));
    let current = Arc::clone(&at_address);
    let switch = Router::new().fallback(async move |request: Request| {
        let router = current.lock().unwrap().clone();
        router.oneshot(request).await
    });
    tokio::spawn(axum::serve(listener, switch).into_future());
    let forward = layer(&production.bystander());
    for version in [Version::HTTP_11, Version::HTTP_2] {
        assert_eq!(get(&forward, version).await.1, "owner");
    }

    crash(&owner);
    *at_address.lock().unwrap() = answering("stranger", stranger(&staging_owner));
    let (listener, address) = listen().await;
    let successor = answering("successor", layer(&production.join(&address)));
    tokio::spawn(axum::serve(listener, successor).into_future());
    let (http1, http2) =
        tokio::join!(get(&forward, Version::HTTP_11), get(&forward, Version::HTTP_2));
    assert_eq!([http1.1, http2.1], ["successor", "successor"]);
}

#[tokio::test(start_paused = true)]
async fn the_owner_of_the_same_key_in_another_group_refuses_the_request() {
    passes_to_a_stranger(layer).await;
}

#[tokio::test(start_paused = true)]
async fn an_unrelated_service_refuses_a_forwarded_request_without_extracting_its_key() {
    let key_of = |_: &_| -> Option<u64> { panic!("it looked at the key") };
    passes_to_a_stranger(|worker| ForwardLayer::new(worker.clone(), key_of)).await;
}

/// Serves `/outer` for one worker's group and `/inner` for the other's.
fn stacked(name: &'static str, outer: &Worker, inner: &Worker) -> Router {
    let for_path = |worker: &Worker, path: &'static str| {
        ForwardLayer::new(worker.clone(), move |head| (head.uri.path() == path).then_some(0_u64))
    };
    answering(name, for_path(inner, "/inner")).layer(for_path(outer, "/outer"))
}

async fn call(router: &Router, path: &str) -> (StatusCode, String) {
    let request = Request::get(path).body(Body::default()).unwrap();
    status_and_text(router.clone().oneshot(request).await.unwrap()).await
}

#[tokio::test(start_paused = true)]
async fn stacked_layers_each_serve_their_own_group() {
    let (listener, address) = listen().await;
    let (outer, inner) = (Group::new(), Group::new());
    let (outer_owner, inner_owner) = tokio::join!(outer.owner(&address), inner.owner(&address));
    let _clock = PacedClock::start();
    tokio::spawn(axum::serve(listener, stacked("owner", &outer_owner, &inner_owner)).into_future());
    let front = stacked("front", &outer.bystander(), &inner.bystander());
    for path in ["/outer", "/inner"] {
        assert_eq!(call(&front, path).await, (StatusCode::OK, "owner".to_owned()), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn stacked_layers_refuse_a_request_that_is_not_for_the_inner_owner() {
    let (outer, inner, staging) = (Group::new(), Group::new(), Group::new());
    let (outer_owner, inner_owner, staging_owner) =
        tokio::join!(outer.owner("a:1"), inner.owner("a:1"), staging.owner("a:1"));
    let inner_bystander = inner.bystander();
    let refusal = async |inner: &Worker, recipient: &Worker, path| {
        let request = Request::get(path).header("n-and-i-forwarded", "/");
        let id = eventually_async("it has started", || recipient.handle().worker_id()).await;
        let request = request.header("n-and-i-recipient", id.to_string());
        let router = stacked("ran", &outer_owner, inner);
        let response = router.oneshot(request.body(Body::default()).unwrap()).await.unwrap();
        assert_eq!(response.status(), StatusCode::MISDIRECTED_REQUEST);
        response.headers()["n-and-i-forwarded"].clone()
    };
    // The recipient has no layer in this process at first, and then one that is not in the stack.
    assert_eq!(refusal(&staging_owner, &inner_owner, "/inner").await, "other-worker");
    let _elsewhere = layer(&inner_owner);
    assert_eq!(refusal(&staging_owner, &inner_owner, "/inner").await, "other-worker");
    assert_eq!(refusal(&inner_owner, &inner_owner, "/outer").await, "other-worker");
    assert_eq!(refusal(&inner_bystander, &inner_bystander, "/inner").await, "not-owner");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_process_on_the_same_address_is_reached_despite_a_pooled_connection() {
    let _clock = PacedClock::start();
    let custom = |forward: ForwardLayer| {
        forward.with_client(Client::builder(TokioExecutor::new()).http2_only(true).build_http())
    };
    tokio::join!(
        reaches_a_restarted_process(Version::HTTP_11, identity),
        reaches_a_restarted_process(Version::HTTP_2, identity),
        reaches_a_restarted_process(Version::HTTP_2, custom),
    );
}

/// The old process keeps its open connections, as when it has passed its listening socket on.
async fn reaches_a_restarted_process(
    version: Version,
    configure: impl FnOnce(ForwardLayer) -> ForwardLayer,
) {
    let (listener, address) = listen().await;
    let group = Group::new();
    let old = group.owner(&address).await;
    let at_address = Arc::new(Mutex::new(answering("old", layer(&old))));
    let current = Arc::clone(&at_address);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let router = current.lock().unwrap().clone();
            let service =
                ServiceExt::<Request<hyper::body::Incoming>>::map_response(router, |response| {
                    response.map(Body::new)
                });
            tokio::spawn(crate::servers::serve_connection(stream, service));
        }
    });
    let forward = configure(layer(&group.bystander()));
    assert_eq!(get(&forward, version).await.1, "old");

    old.handle().shutdown();
    let new = group.owner(&address).await;
    *at_address.lock().unwrap() = answering("new", layer(&new));
    assert_eq!(get(&forward, version).await.1, "new");
}

#[tokio::test(start_paused = true)]
async fn during_a_group_migration_requests_go_to_the_old_owner_and_then_to_the_new_one() {
    let (old, new) = (Group::new(), Group::new());
    let old_owner = old.owner("old:1").await;
    let workers = ["a:1", "b:1"].map(|address| new.join_moved_from(&old, address));
    tokio::time::sleep(Duration::from_secs(5)).await;
    for worker in &workers {
        let forward = delivering(layer(worker), &layer(&old_owner));
        assert_eq!(ask(&forward, "/key").await.1, r#"Some("old:1") b"abc""#);
    }

    // Until the takeover, the requests for the old owner reach a waiting worker and are refused.
    old_owner.handle().shutdown();
    let [a, b] = workers.each_ref().map(layer);
    let (from_a, from_b) = (delivering(a.clone(), &b), delivering(b, &a));
    let (first, second) = tokio::join!(ask(&from_a, "/key"), ask(&from_b, "/key"));
    assert_eq!(first.0, 200, "{first:?}");
    assert_eq!(first, second);
}
