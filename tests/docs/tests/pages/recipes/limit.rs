//! A concurrency limit belongs inside the forwarding layer, and must shed load.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use axum::Extension;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::response::Response;
use axum::routing::get;
use n_and_i::{Handle, Permit};
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_tokio::TestRegistry;
use n_and_i_tower::key_after;
use tokio::task::JoinSet;
use tower::{ServiceExt, service_fn};

include!("limit/snippet.rs");

const ADDRESSES: [&str; 2] = ["a:80", "b:80"];

/// Two replicas, which call each other's routers instead of sockets.
#[derive(Clone, Default)]
struct Cluster {
    routers: Arc<Mutex<HashMap<&'static str, Router>>>,
    workers: Arc<Mutex<Vec<Handle>>>,
    /// How many handlers have begun after their guard had expired.
    late_handlers: Arc<AtomicU32>,
    /// How many requests the layer has cancelled because their guard had expired.
    cancelled_requests: Arc<AtomicU32>,
}

impl Cluster {
    /// Starts both replicas with the layers that `stack` adds, and waits for their partitions.
    async fn start(stack: fn(Router, ForwardLayer) -> Router) -> Self {
        let cluster = Self::default();
        let registry = TestRegistry::new();
        for address in ADDRESSES {
            let mut peers = join(registry.memory(), partitions(2).with_address(address).unwrap());
            let network = cluster.clone();
            let client = service_fn(move |request: Request<n_and_i_tower::Body>| {
                network.clone().send(request.map(Body::new))
            });
            let forward = ForwardLayer::new(peers.handle(), key_after::<u64>("/rooms/"));
            let router = stack(cluster.routes(), forward.with_client(client));
            cluster.routers.lock().unwrap().insert(address, router);
            cluster.workers.lock().unwrap().push(peers.handle());
            tokio::spawn(async move { while peers.next().await.is_some() {} });
        }
        pass(30.0).await;
        cluster
    }

    /// Returns the routes, whose handler takes four seconds.
    fn routes(&self) -> Router {
        let late_handlers = Arc::clone(&self.late_handlers);
        let handler = move |Extension(guard): Extension<Arc<Permit>>| async move {
            late_handlers.fetch_add((!guard.may_finish()).into(), Ordering::Relaxed);
            pass(4.0).await;
        };
        Router::new().route("/rooms/{id}", get(handler))
    }

    async fn send(self, request: Request<Body>) -> io::Result<Response> {
        let address = request.uri().authority().unwrap().as_str();
        let router = self.routers.lock().unwrap()[address].clone();
        router.oneshot(request).await.map_err(io::Error::other)
    }

    /// Sends each replica 448 requests at once, half of them for the other's keys. That is seven
    /// times the limit, so a queue is worked off in 28 seconds, just within the layer's timeout.
    fn burst(&self) -> JoinSet<StatusCode> {
        let mut requests = JoinSet::new();
        for room in 0..448 {
            for address in ADDRESSES {
                let request = Request::get(format!("http://{address}/rooms/{room}"));
                let response = self.clone().send(request.body(Body::empty()).unwrap());
                let cancelled_requests = Arc::clone(&self.cancelled_requests);
                requests.spawn(async move {
                    let (head, body) = response.await.unwrap().into_parts();
                    let text = to_bytes(body, usize::MAX).await.unwrap();
                    // Of the layer's errors, only that for an expired permit names this setting.
                    if String::from_utf8_lossy(&text).contains("with_time_to_finish") {
                        cancelled_requests.fetch_add(1, Ordering::Relaxed);
                    }
                    head.status
                });
            }
        }
        requests
    }

    /// Stops a replica between two bursts. Returns how many requests are cancelled because their
    /// guard has expired.
    async fn stop_between_bursts(&self) -> u32 {
        let before = self.burst();
        pass(0.1).await;
        self.workers.lock().unwrap()[0].shutdown();
        // The first handlers have ended by now, so the limits have room again.
        pass(4.0).await;
        let after = self.burst();
        for requests in [before, after] {
            assert!(count_statuses(requests).await[&200] >= 64);
        }
        assert_eq!(self.late_handlers.load(Ordering::Relaxed), 0, "no handler may begin too late");
        self.cancelled_requests.load(Ordering::Relaxed)
    }
}

async fn count_statuses(requests: JoinSet<StatusCode>) -> BTreeMap<u16, u32> {
    let mut counts = BTreeMap::new();
    for status in requests.join_all().await {
        *counts.entry(status.as_u16()).or_default() += 1;
    }
    println!("statuses: {counts:?}");
    counts
}

#[tokio::test(start_paused = true)]
async fn a_burst_fills_both_limits_and_the_rest_is_refused() {
    let cluster = Cluster::start(with_limit).await;
    for _ in 0..2 {
        let statuses = count_statuses(cluster.burst()).await;
        assert_eq!(statuses, [(200, 2 * 64), (503, 2 * (448 - 64))].into());
    }
}

#[tokio::test(start_paused = true)]
async fn with_the_limit_outside_the_replicas_block_each_other_until_requests_get_504() {
    let cluster = Cluster::start(|routes, forward| {
        routes.layer(forward).layer(GlobalConcurrencyLimitLayer::new(64))
    });
    assert!(count_statuses(cluster.await.burst()).await.contains_key(&504));
}

#[tokio::test(start_paused = true)]
async fn no_guard_expires_in_a_stop() {
    assert_eq!(Cluster::start(with_limit).await.stop_between_bursts().await, 0);
}

#[tokio::test(start_paused = true)]
async fn without_load_shed_the_guards_of_queued_requests_expire_in_a_stop() {
    let cluster = Cluster::start(|routes, forward| {
        routes.layer(GlobalConcurrencyLimitLayer::new(64)).layer(forward)
    });
    assert!(cluster.await.stop_between_bursts().await > 0);
}
