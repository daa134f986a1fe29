//! The layer cancels a handler whose permit has expired, and no other.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ws::WebSocketUpgrade;
use axum::routing::{any, get};
use axum::{Extension, Router};
use futures_util::future::join_all;
use futures_util::{FutureExt, SinkExt, StreamExt};
use http::{Request, Response};
use http_body_util::BodyExt;
use n_and_i::{BoxError, Config, Handle, KeyedState, MemoryStorage, Partitions, Peers, Permit};
use n_and_i_test_support::{Server, paused};
use n_and_i_tower::{Body, ForwardError, ForwardLayer, key_after};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep};
use tokio_tungstenite::tungstenite::Message;
use tower::{Layer, ServiceExt, service_fn};

use crate::clock::PacedClock;
use crate::decisions::post;
use crate::group::{
    Group, hand_over, key_of, layer, status_and_text, until_owner_of_first_partition,
};
use crate::servers::{client, listen};
use crate::telemetry::reports::Reports;

const SECOND: Duration = Duration::from_secs(1);

/// Starts a worker that only serves requests, with the loop that the guide shows.
pub(crate) fn reading_changes(mut peers: Peers<Partitions>) -> Handle {
    let worker = peers.handle();
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    worker
}

/// Starts a worker with an idle task for each partition.
fn running_each(peers: Peers<Partitions>) -> Handle {
    let worker = peers.handle();
    tokio::spawn(peers.run_each(async |partition| {
        partition.ended().await;
        Ok::<_, BoxError>(())
    }));
    worker
}

/// Returns the response to a request whose handler takes `duration`.
async fn call_slow(layer: &ForwardLayer, path: &str, duration: Duration) -> Response<Body> {
    let slow = service_fn(move |_| async move {
        sleep(duration).await;
        Ok::<_, Infallible>(Response::new(Body::default()))
    });
    layer.layer(slow).oneshot(post(path)).await.unwrap()
}

fn has_expired(response: &Response<Body>) -> bool {
    matches!(response.extensions().get(), Some(ForwardError::PermitExpired))
}

/// Serves `routes` on two replicas of a group with one partition, whose drain timeout is half a
/// second. Returns the worker and the address of the owner, and then those of the other replica.
async fn serve_pair(routes: Router) -> [(Handle, String); 2] {
    let server = Server::new();
    let start = async || {
        let (listener, address) = listen().await;
        let config = Config::new("test", SECOND).unwrap().with_partitions(1).unwrap();
        let config = config.with_address(&address).unwrap().with_time_to_finish(SECOND / 2);
        let worker = reading_changes(paused::join(server.registry(), config));
        let service = routes.clone().layer(ForwardLayer::new(worker.clone(), key_of));
        tokio::spawn(axum::serve(listener, service).into_future());
        sleep(5 * SECOND).await;
        (worker, address)
    };
    [start().await, start().await]
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_is_dropped_before_the_next_owner_runs_and_its_client_gets_504() {
    for entry in [0, 1] {
        let (resource, has_started) = (Arc::new(Mutex::new(())), Arc::new(Notify::new()));
        let (held, started) = (Arc::clone(&resource), Arc::clone(&has_started));
        let slow = async move || {
            let _held = held.lock().await;
            started.notify_one();
            sleep(5 * SECOND).await;
        };
        let is_free = async move || resource.try_lock().is_ok().to_string();
        let replicas =
            serve_pair(Router::new().route("/slow", get(slow)).route("/free", get(is_free))).await;
        let [(owner, _), (successor, successor_address)] = &replicas;
        let _clock = PacedClock::start();
        let ask = async |address: &str, path: &str| {
            let response = client().get(format!("http://{address}{path}").parse().unwrap());
            status_and_text(response.await.unwrap()).await
        };
        let ((status, text), ()) = tokio::join!(ask(&replicas[entry].1, "/slow"), async {
            has_started.notified().await;
            owner.shutdown();
            until_owner_of_first_partition(successor).await;
            assert_eq!(ask(successor_address, "/free").await.1, "true", "the handler must be gone");
        });
        assert_eq!(status, 504);
        for part in ["has moved", "lease has expired", "may have run", "with_time_to_finish"] {
            assert!(text.contains(part), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_may_use_the_whole_drain_timeout_and_then_counts_as_unknown() {
    let reports = Reports::default();
    let _capturing = reports.capture();
    for start in [reading_changes, running_each] {
        let config = paused::partitions(1).with_time_to_finish(12 * SECOND);
        let worker = start(paused::join(Server::new().registry(), config));
        until_owner_of_first_partition(&worker).await;
        let layer = ForwardLayer::new(worker.clone(), key_of);
        let began = Instant::now();
        let (in_time, late, ()) = tokio::join!(
            call_slow(&layer, "/key", 12 * SECOND),
            call_slow(&layer, "/key", 25 * SECOND),
            async {
                sleep(SECOND).await;
                worker.shutdown();
            }
        );
        assert_eq!((in_time.status().as_u16(), has_expired(&late)), (200, true));
        assert_eq!(began.elapsed().as_secs(), 13);
        assert_eq!(reports.take_counts(), "local=1 unknown=1");
    }
}

/// A loop over `next` gets only one interval for its own jobs, but that does not limit a permit.
#[tokio::test(start_paused = true)]
async fn in_a_rebalance_a_handler_gets_the_whole_default_drain_timeout_with_either_loop() {
    for start in [reading_changes, running_each] {
        let server = Server::new();
        let join = || start(paused::join(server.registry(), paused::partitions(2)));
        let worker = join();
        sleep(30 * SECOND).await;
        let layer = ForwardLayer::new(worker.clone(), key_after::<i32>("/"));
        let _newcomer = join();
        // Start new handlers until a partition is revoked, so that the last ones start just before.
        let mut calls = Vec::new();
        while worker.status().partitions.len() == 2 {
            assert!(calls.len() < 2_000, "a partition must be revoked");
            for (path, seconds) in [("/0", 19), ("/1", 19), ("/0", 22), ("/1", 22)] {
                let layer = layer.clone();
                let call = async move { call_slow(&layer, path, seconds * SECOND).await };
                calls.push((seconds, tokio::spawn(call)));
            }
            sleep(SECOND / 4).await;
        }
        let mut cancelled = Vec::new();
        for (seconds, call) in calls {
            if has_expired(&call.await.unwrap()) {
                cancelled.push(seconds);
            }
        }
        cancelled.dedup();
        assert_eq!(cancelled, [22]);
    }
}

#[tokio::test(start_paused = true)]
async fn rebalances_cancel_only_the_handlers_whose_partitions_move() {
    for start in [reading_changes, running_each] {
        let server = Server::new();
        let join = || start(paused::join(server.registry(), paused::partitions(12)));
        let worker = join();
        sleep(30 * SECOND).await;
        let layer = ForwardLayer::new(worker.clone(), key_after::<i32>("/"));
        let layer = layer.with_timeout(600 * SECOND);
        let calls =
            (0..12).map(async |id| call_slow(&layer, &format!("/{id}"), 300 * SECOND).await);
        let (responses, kept) = tokio::join!(join_all(calls), async {
            let mut others = Vec::new();
            for _ in 0..2 {
                others.push(join());
                sleep(60 * SECOND).await;
            }
            let kept = worker.status().partitions;
            // The worker then gains partitions, which renews its fencing token.
            others.iter().for_each(Handle::shutdown);
            kept
        });
        assert_eq!((kept.len(), worker.status().partitions.len()), (4, 12));
        for (id, response) in (0..).zip(responses) {
            let expected = if kept.contains(&id) { (200, false) } else { (504, true) };
            assert_eq!((response.status().as_u16(), has_expired(&response)), expected, "{id}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_store_cancels_a_handler_only_if_the_lease_expires() {
    for (outage, status) in [(6.5, 200), (15.0, 504)] {
        // The outage begins at each second of an interval.
        for offset in 0..5 {
            let link = Server::new().link();
            let worker = reading_changes(paused::join(link.clone(), paused::partitions(1)));
            sleep((30 + offset) * SECOND).await;
            let layer = ForwardLayer::new(worker, key_of);
            let (response, ()) =
                tokio::join!(call_slow(&layer, "/key", 25 * SECOND), link.cut_for(outage));
            assert_eq!(response.status(), status, "{outage} s after {offset} s");
            assert_eq!(has_expired(&response), status == 504);
        }
    }
}

/// After a freeze, the handler's task can run before Tokio has fired any timer.
#[tokio::test(start_paused = true)]
async fn a_handler_is_not_polled_again_after_a_freeze_that_outlasts_the_lease() {
    let worker = reading_changes(Group::new().discover("a:1", 1));
    until_owner_of_first_partition(&worker).await;
    let event = Arc::new(Notify::new());
    let awaited = Arc::clone(&event);
    let handler = Router::new().fallback(async move || {
        awaited.notified().await;
        "acted after the lease"
    });
    let mut call = Box::pin(ForwardLayer::new(worker, key_of).layer(handler).oneshot(post("/key")));
    assert!((&mut call).now_or_never().is_none());
    paused::block(10.0);
    event.notify_one();
    assert!(has_expired(&call.await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_handlers_own_wait_for_the_expiry_does_not_complete() {
    let worker = reading_changes(Group::new().discover("a:1", 1));
    until_owner_of_first_partition(&worker).await;
    let stopping = worker.clone();
    let handler = Router::new().fallback(async move |permit: Extension<Arc<Permit>>| {
        stopping.shutdown();
        permit.expired().await;
    });
    let response = ForwardLayer::new(worker, key_of).layer(handler).oneshot(post("/key")).await;
    assert!(has_expired(&response.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_handler_with_state_outlasts_the_move_of_its_partition() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let with_shards = layer(&owner);

    let peers = Group::new().discover("a:1", 1);
    let state = KeyedState::new(peers.handle(), MemoryStorage::<u64, u64>::new());
    let (worker, served) = (peers.handle(), state.clone());
    tokio::spawn(peers.run_each(async move |partition| served.serve(&partition).await));
    until_owner_of_first_partition(&worker).await;
    let for_state = ForwardLayer::for_state(state, |_| Some(7));

    let calls = [&with_shards, &for_state].map(|layer| call_slow(layer, "/key", 28 * SECOND));
    let began = Instant::now();
    let (responses, ()) = tokio::join!(join_all(calls), async {
        sleep(SECOND).await;
        worker.shutdown();
        tokio::join!(hand_over(&owner, &successor), worker.after_stop(Duration::ZERO));
        assert!(began.elapsed() < 27 * SECOND, "the handlers must outlast the moves");
    });
    for response in responses {
        assert_eq!(response.status(), 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_and_a_websocket_continue_after_their_permits_have_expired() {
    let stream = async |Extension(permit): Extension<Arc<Permit>>| {
        let event = futures_util::stream::once(async move {
            permit.expired().await;
            sleep(SECOND / 10).await;
            Ok::<_, Infallible>("expired")
        });
        axum::body::Body::from_stream(event)
    };
    let socket = async |Extension(permit): Extension<Arc<Permit>>, upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(async move |mut socket| {
            permit.expired().await;
            let message = socket.recv().await.unwrap().unwrap();
            socket.send(message).await.unwrap();
            pending::<()>().await;
        })
    };
    let routes = Router::new().route("/stream", get(stream)).route("/socket", any(socket));
    let replicas = serve_pair(routes).await;
    let _clock = PacedClock::start();
    let mut open = Vec::new();
    for (_, address) in &replicas {
        let request = Request::get(format!("http://{address}/stream")).body(Body::default());
        let stream = client().request(request.unwrap()).await.unwrap();
        let connection = TcpStream::connect(address).await.unwrap();
        let socket = tokio_tungstenite::client_async(format!("ws://{address}/socket"), connection);
        open.push((stream, socket.await.unwrap().0));
    }
    replicas[0].0.shutdown();
    until_owner_of_first_partition(&replicas[1].0).await;
    for (stream, mut socket) in open {
        assert_eq!(stream.collect().await.unwrap().to_bytes(), "expired");
        socket.send(Message::text("hello")).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text("hello"));
    }
}
