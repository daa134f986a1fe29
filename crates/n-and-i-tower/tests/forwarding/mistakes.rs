//! Services that are wired up wrongly, and what their errors say. In virtual time.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use http::{Request, StatusCode};
use n_and_i::{Config, KeyedState, MemoryStorage, Shards};
use n_and_i_tokio::TestRegistry;
use n_and_i_tower::{Body, ForwardError, ForwardLayer, Miss};
use tokio::time::{Instant, sleep};
use tower::{ServiceExt, service_fn};

use crate::decisions::ask;
use crate::group::{
    Group, MARKER, RECIPIENT, id_of, key_of, status_and_text, until_owner_of_first_partition,
};
use crate::transport::send;

const ADDRESSES: [&str; 3] = ["a:1", "b:1", "c:1"];
const SETTLING: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(30);
const NEVER: Duration = Duration::from_secs(3600);

type Counters = KeyedState<MemoryStorage<i64, u32>>;

/// The router at each address.
#[derive(Clone, Default)]
struct Replicas(Arc<Mutex<HashMap<&'static str, Router>>>);

impl Replicas {
    /// Starts three replicas whose tasks call `serve` after `delay`, and lets the group settle.
    async fn start(delay: Duration, layer_of: fn(Counters) -> ForwardLayer) -> Self {
        let (replicas, registry) = (Self::default(), TestRegistry::new());
        let storage = MemoryStorage::new();
        let serve_at = Instant::now() + SETTLING + delay;
        for address in ADDRESSES {
            let config = Config::partitioned("test", 12).unwrap().with_address(address).unwrap();
            let peers = registry.discover(config).unwrap();
            let state = KeyedState::new(peers.handle(), storage.clone());
            let own = state.clone();
            tokio::spawn(peers.run_each(async move |partition| {
                partition.pause(serve_at.saturating_duration_since(Instant::now())).await;
                own.serve(&partition).await
            }));

            let network = replicas.clone();
            let client = service_fn(move |request: Request<Body>| {
                let owner = network.at(request.uri().authority().unwrap().as_str());
                async { owner.oneshot(request).await.map_err(io::Error::other) }
            });
            let layer = layer_of(state.clone()).with_client(client);
            let router = Router::new().route("/{id}", post(increment)).with_state(state);
            replicas.0.lock().unwrap().insert(address, router.layer(layer));
        }
        sleep(SETTLING).await;
        replicas
    }

    fn at(&self, address: &str) -> Router {
        self.0.lock().unwrap()[address].clone()
    }

    async fn post(&self, address: &str, id: i64) -> (StatusCode, String) {
        let request = Request::post(format!("/{id}")).body(Body::default()).unwrap();
        status_and_text(self.at(address).oneshot(request).await.unwrap()).await
    }

    /// Sends one id to all replicas at once: to its owner, and to two that forward it.
    async fn post_to_each(&self) -> Vec<(StatusCode, String)> {
        futures_util::future::join_all(ADDRESSES.map(|address| self.post(address, 7))).await
    }

    /// Returns the errors of 100 requests for different ids.
    async fn errors(&self) -> Vec<String> {
        let mut errors = Vec::new();
        for id in 0..100 {
            let (status, text) = self.post(ADDRESSES[0], id).await;
            if status != StatusCode::OK {
                errors.push(text);
            }
        }
        errors
    }
}

async fn increment(
    State(state): State<Counters>,
    Path(id): Path<i64>,
) -> Result<(), (StatusCode, String)> {
    let incremented = state.update(&id, |count| {
        *count += 1;
        Ok(())
    });
    incremented.await.map_err(|error| (StatusCode::CONFLICT, error.to_string()))?
}

fn typed_layer(state: Counters) -> ForwardLayer {
    ForwardLayer::for_state(state, |head| head.uri.path()[1..].parse().ok())
}

#[tokio::test(start_paused = true)]
async fn the_typed_layer_takes_each_request_to_the_owner_of_its_key() {
    let replicas = Replicas::start(Duration::ZERO, typed_layer).await;
    assert_eq!(replicas.errors().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_error_names_a_mismatched_key_type_as_the_likely_cause() {
    let by_text = |state| ForwardLayer::new(state, |head| Some(head.uri.path()[1..].to_owned()));
    let errors = Replicas::start(Duration::ZERO, by_text).await.errors().await;
    assert!(errors.len() > 50, "{errors:?}");
    for error in errors {
        assert!(error.contains("type") && error.contains("`ForwardLayer::for_state`"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_replica_reports_a_missing_call_to_serve() {
    let replicas = Replicas::start(NEVER, typed_layer).await;
    let started_at = Instant::now();
    for (status, text) in replicas.post_to_each().await {
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{text}");
        assert!(text.contains("must call `KeyedState::serve`"), "{text}");
    }
    assert_eq!(started_at.elapsed(), TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_has_never_served_refuses_a_forwarded_request_after_half_of_its_timeout() {
    let peers = Group::new().discover("a:1", 1);
    until_owner_of_first_partition(&peers.handle()).await;
    let owner = typed_layer(KeyedState::new(peers.handle(), MemoryStorage::new()));
    let id = id_of(&peers.handle()).await;
    let request =
        Request::post("/7").header(MARKER, "/").header(RECIPIENT, id).body(Body::default());
    let started_at = Instant::now();
    let response = send(&owner, request.unwrap()).await;
    assert_eq!((response.status().as_u16(), started_at.elapsed()), (421, TIMEOUT / 2));
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_has_served_before_is_not_blamed_for_a_missing_call_to_serve() {
    let peers = Group::new().discover("a:1", 1);
    let worker = peers.handle();
    let state: Counters = KeyedState::new(peers.handle(), MemoryStorage::new());
    let owner = ForwardLayer::for_state(state.clone(), |_| Some(7)).with_timeout(TIMEOUT / 3);
    let slow_from = Instant::now() + SETTLING;
    tokio::spawn(peers.run_each(async move |partition| {
        partition.pause(if Instant::now() < slow_from { Duration::ZERO } else { NEVER }).await;
        state.serve(&partition).await
    }));
    assert_eq!(ask(&owner, "/").await.0, 200);
    worker.force_drain().unwrap();
    sleep(SETTLING).await;
    worker.resume();
    until_owner_of_first_partition(&worker).await;
    let response = send(&owner, Request::default()).await;
    let error = response.extensions().get();
    assert!(matches!(error, Some(ForwardError::NoOwner { last: Miss::Loading, .. })), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_a_late_call_to_serve() {
    let delay = Duration::from_secs(20);
    let replicas = Replicas::start(delay, typed_layer).await;
    let started_at = Instant::now();
    for answer in replicas.post_to_each().await {
        assert_eq!(answer, (StatusCode::OK, String::new()));
    }
    assert!(started_at.elapsed() <= delay + Duration::from_secs(1), "{:?}", started_at.elapsed());
}

/// A refused request would count against the waiting limit.
#[tokio::test(start_paused = true)]
async fn no_request_is_refused_while_all_replicas_take_some_seconds_to_serve() {
    let without_waiting = |state| typed_layer(state).with_waiting_limit(0);
    let replicas = Replicas::start(Duration::from_secs(10), without_waiting).await;
    assert_eq!(replicas.post_to_each().await, vec![(StatusCode::OK, String::new()); 3]);
}

#[tokio::test(start_paused = true)]
async fn the_error_for_unserved_shards_names_the_missing_call_to_serve() {
    let peers = TestRegistry::new().discover(Config::partitioned("test", 1).unwrap()).unwrap();
    let layer = ForwardLayer::new(Shards::<String>::new(peers.handle()), key_of);
    tokio::spawn(peers.run_each(async |partition| {
        partition.ended().await;
        io::Result::Ok(())
    }));
    sleep(SETTLING).await;
    let (status, text) = ask(&layer, "/key").await;
    assert!(status == 503 && text.contains("`serve`"), "{text}");
}
