//! The layer aborts a stream of server-sent events after its key has moved, and no other response.

use std::assert_matches;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::response::sse::{Event, Sse};
use axum::routing::get;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Method, Request, Response};
use http_body::Body as _;
use http_body_util::{BodyExt, Channel};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use n_and_i::{Handle, Owner};
use n_and_i_test_support::{Server, paused};
use n_and_i_tower::{Body, ForwardLayer, key_after};
use tokio::sync::broadcast;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::bodies::{End, Script, receive};
use crate::clock::PacedClock;
use crate::expiry::reading_changes;
use crate::group::{Group, hand_over, key_of, layer, until_owner_of_first_partition};
use crate::servers::{client, listen};
use crate::transport::serve;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const EVENTS: &str = "text/event-stream";
const ROOMS: usize = 10;

/// Returns the body that a client gets if a local handler answers with `body`.
async fn open(layer: &ForwardLayer, method: Method, path: &str, kind: &str, body: Body) -> Body {
    let response = Response::builder().header("content-type", kind).body(body);
    let response = Arc::new(Mutex::new(Some(response)));
    let handler = service_fn(move |_| std::future::ready(response.lock().unwrap().take().unwrap()));
    let request = Request::builder().method(method).uri(path).body(Body::default()).unwrap();
    let response = layer.layer(handler).oneshot(request).await.unwrap();
    assert_eq!(response.status(), 200);
    response.into_body()
}

fn quiet() -> Body {
    Body::new(Script::new(&[], End::Stall))
}

/// Opens an event stream that sends nothing, and reads it in the background.
async fn listen_to(layer: &ForwardLayer, path: &str) -> JoinHandle<(Vec<u8>, End)> {
    tokio::spawn(receive(open(layer, Method::GET, path, EVENTS, quiet()).await))
}

async fn assert_aborted(reader: JoinHandle<(Vec<u8>, End)>) {
    assert_matches!(timeout(MINUTE, reader).await, Ok(Ok((_, End::Error))));
}

/// Starts a replica of a chat service, whose rooms pass each message on to their local listeners.
/// Returns its worker and its address.
async fn start_chat(group: &Group) -> (Handle, String) {
    let (listener, address) = listen().await;
    let worker = reading_changes(group.discover(&address, 10));
    let rooms = [(); ROOMS].map(|()| broadcast::Sender::<()>::new(100));
    let senders = rooms.clone();
    let say = async move |Path(room): Path<usize>| _ = senders[room].send(());
    let events = async move |Path(room): Path<usize>| {
        Sse::new(stream::unfold(rooms[room].subscribe(), async |mut messages| {
            Some((messages.recv().await.map(|()| Event::default().data("hello")), messages))
        }))
    };
    let forward = ForwardLayer::new(worker.clone(), key_after::<u64>("/"));
    let routes = Router::new().route("/{room}", get(events).post(say));
    serve(listener, routes.layer(forward.with_stream_grace(SECOND)));
    (worker, address)
}

#[tokio::test(start_paused = true)]
async fn listeners_that_reconnect_hear_their_rooms_again_after_a_replica_has_joined() {
    let group = Group::new();
    let (first, address) = start_chat(&group).await;
    sleep(10 * SECOND).await;
    let _clock = PacedClock::with_speedup(4);
    let uri = |room| format!("http://{address}/{room}");
    let (heard, aborted) =
        (Arc::new(Mutex::new(BTreeSet::new())), Arc::new(Mutex::new(Vec::new())));
    for room in 0..ROOMS {
        let (heard, aborted, uri) = (Arc::clone(&heard), Arc::clone(&aborted), uri(room));
        let connect = move || client().get(uri.parse().unwrap());
        let mut events = connect().await.unwrap();
        tokio::spawn(async move {
            loop {
                if events.frame().await.expect("the stream must not end cleanly").is_ok() {
                    heard.lock().unwrap().insert(room);
                } else {
                    aborted.lock().unwrap().push(room);
                    events = connect().await.unwrap();
                }
            }
        });
    }

    let (second, _) = start_chat(&group).await;
    let deadline = Instant::now() + MINUTE;
    while second.status().partitions.len() < ROOMS / 2 {
        assert!(Instant::now() < deadline, "half of the rooms must move");
        sleep(SECOND / 10).await;
    }
    while heard.lock().unwrap().len() < ROOMS {
        assert!(Instant::now() < deadline, "each room must be heard: {heard:?}");
        for room in 0..ROOMS {
            let request = Request::post(uri(room)).body(Body::default()).unwrap();
            assert_eq!(client().request(request).await.unwrap().status(), 200);
        }
        sleep(SECOND / 2).await;
    }
    let aborted = aborted.lock().unwrap();
    assert_eq!(aborted.len(), ROOMS / 2);
    let kept = first.status().partitions;
    assert!(kept.iter().all(|&room| !aborted.contains(&room.try_into().unwrap())), "{aborted:?}");
}

#[tokio::test(start_paused = true)]
async fn a_client_sees_the_abort_as_an_error_on_either_replica_and_in_either_version_of_http() {
    let group = Group::new();
    let (owner, owner_address) = start_chat(&group).await;
    sleep(10 * SECOND).await;
    let (listener, front_address) = listen().await;
    let front = group.join_with_partitions(&front_address, 10);
    front.handle().force_drain().unwrap();
    serve(listener, Router::new().fallback(async || ()).layer(layer(&front)));
    let _clock = PacedClock::with_speedup(4);
    let mut streams = Vec::new();
    for address in [&owner_address, &front_address] {
        for is_http2 in [false, true] {
            let mut builder = Client::builder(TokioExecutor::new());
            let client = builder.http2_only(is_http2).build_http::<Body>();
            let response = client.get(format!("http://{address}/0").parse().unwrap()).await;
            streams.push(tokio::spawn(receive(Body::new(response.unwrap().into_body()))));
        }
    }
    front.handle().resume();
    owner.force_drain().unwrap();
    for stream in streams {
        assert_aborted(stream).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_or_busy_stream_delays_no_move_and_is_aborted_one_grace_period_after_it() {
    let busy =
        || Body::new(axum::body::Body::from_stream(stream::repeat("#").map(Ok::<_, Infallible>)));
    for (grace, kind, body) in [
        (None, EVENTS, quiet()),
        (None, "Text/Event-Stream ; charset=utf-8", busy()),
        (Some(40), EVENTS, quiet()),
    ] {
        let group = Group::new();
        let (owner, successor) = (group.owner("a:1").await, group.bystander());
        let mut layer = layer(&owner);
        if let Some(seconds) = grace {
            layer = layer.with_stream_grace(seconds * SECOND);
        }
        let mut body = open(&layer, Method::GET, "/key", kind, body).await;
        let reader = tokio::spawn(async move {
            while body.frame().await.expect("the stream must not end cleanly").is_ok() {
                sleep(SECOND / 10).await;
            }
        });
        sleep(MINUTE).await;
        let began = Instant::now();
        hand_over(&owner, &successor).await;
        assert!(began.elapsed() < 5 * SECOND, "the move must not wait for the stream");

        let moved_at = Instant::now();
        timeout(MINUTE, reader).await.expect("the stream must be aborted").unwrap();
        let grace = grace.unwrap_or(10) * SECOND;
        let delay = moved_at.elapsed();
        assert!(delay.abs_diff(grace) < SECOND, "{kind}: {delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_finite_stream_completes_within_the_grace_period_and_fails_if_it_takes_longer() {
    for (seconds, expected) in [(9, End::Complete), (12, End::Error)] {
        let group = Group::new();
        let (owner, successor) = (group.owner("a:1").await, group.bystander());
        let (mut sender, body) = Channel::<Bytes>::new(1);
        let body = open(&layer(&owner), Method::GET, "/key", EVENTS, Body::new(body)).await;
        let reader = tokio::spawn(receive(body));
        hand_over(&owner, &successor).await;
        sleep(8 * SECOND).await;
        sender.send_data("late".into()).await.expect("the stream must go on");
        sleep((seconds - 8) * SECOND).await;
        drop(sender);
        assert_eq!(reader.await.unwrap(), (b"late".into(), expected));
    }
}

#[tokio::test(start_paused = true)]
async fn other_responses_outlast_a_move() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let mut readers = Vec::new();
    for case in [
        // A client cannot be expected to repeat a `POST`.
        (Method::POST, "/key", EVENTS),
        (Method::GET, "/key", "application/x-ndjson"),
        (Method::GET, "/key", "text/event-stream-archive"),
        (Method::GET, "/health", EVENTS),
    ] {
        let body = open(&layer(&owner), case.0.clone(), case.1, case.2, quiet()).await;
        readers.push((case, tokio::spawn(receive(body))));
    }
    hand_over(&owner, &successor).await;
    sleep(MINUTE).await;
    for (case, reader) in readers {
        assert!(!reader.is_finished(), "{case:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_stream_keeps_its_length_and_its_trailers() {
    let layer = layer(&Group::new().owner("a:1").await);
    let sized = Body::new(Script::new(&[b"ab"], End::Complete).with_length(2));
    let mut body = open(&layer, Method::GET, "/key", EVENTS, sized).await;
    assert_eq!(body.size_hint().exact(), Some(2));
    body.frame().await.unwrap().unwrap();
    assert!(body.is_end_stream());

    let end = End::grpc_status(0);
    let with_trailers = Body::new(Script::new(&[b"ab"], end.clone()));
    let body = open(&layer, Method::GET, "/key", EVENTS, with_trailers).await;
    assert_eq!(receive(body).await, (b"ab".into(), end));
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_registry_ends_no_stream_and_a_later_move_still_does() {
    let server = Server::new();
    let link = server.link().with_views();
    let worker = reading_changes(paused::join(link.clone(), paused::partitions(1)));
    until_owner_of_first_partition(&worker).await;
    let reader = listen_to(&ForwardLayer::new(worker.clone(), key_of), "/key").await;
    link.cut_for(120.0).await;
    assert!(worker.status().partitions.is_empty(), "the outage must outlast the lease");
    sleep(MINUTE).await;
    assert!(!reader.is_finished());

    let _successor = reading_changes(paused::join(server.registry(), paused::partitions(1)));
    worker.shutdown();
    assert_aborted(reader).await;
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_no_stream_even_if_the_cached_owner_is_still_the_previous_one() {
    let server = Server::new();
    let previous = reading_changes(paused::join(server.registry(), paused::partitions(1)));
    until_owner_of_first_partition(&previous).await;
    let link = server.link().with_view_latency(0.9);
    let worker = reading_changes(paused::join(link.clone(), paused::partitions(1)));
    sleep(30 * SECOND).await;
    assert_matches!(worker.owner_of("/key").await, Ok(Owner::Remote(_)));
    // The second call stops the worker without a hand-off.
    previous.stop();
    previous.stop();
    until_owner_of_first_partition(&worker).await;
    link.cut();

    let reader = listen_to(&ForwardLayer::new(worker.clone(), key_of), "/key").await;
    sleep(2 * MINUTE).await;
    assert_matches!(worker.owner_of("/key").await, Ok(Owner::Remote(_)), "the cache must be stale");
    assert!(!reader.is_finished());
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_was_cut_off_aborts_its_stream_once_it_learns_of_its_successor() {
    let server = Server::new();
    let link = server.link().with_views();
    let worker = reading_changes(paused::join(link.clone(), paused::partitions(1)));
    until_owner_of_first_partition(&worker).await;
    let reader = listen_to(&ForwardLayer::new(worker, key_of), "/key").await;
    let successor = reading_changes(paused::join(server.registry(), paused::partitions(1)));
    link.cut_for(60.0).await;
    assert_eq!(successor.status().partitions, [0]);
    assert_aborted(reader).await;
}

/// `Handle::refresh_owners` waits for only one second, so it would never succeed here.
#[tokio::test(start_paused = true)]
async fn a_stream_is_aborted_even_if_each_refresh_of_the_owners_takes_over_a_second() {
    let server = Server::new();
    let link = server.link().with_view_latency(1.2);
    let worker = reading_changes(paused::join(link, paused::partitions(1)));
    until_owner_of_first_partition(&worker).await;
    let reader = listen_to(&ForwardLayer::new(worker.clone(), key_of), "/key").await;
    let _successor = reading_changes(paused::join(server.registry(), paused::partitions(1)));
    worker.force_drain().unwrap();
    assert_aborted(reader).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_aborted_if_its_key_moves_to_a_group_with_fewer_partitions() {
    let group = Group::new();
    let old = reading_changes(group.discover("a:1", 12));
    sleep(10 * SECOND).await;
    let reader = listen_to(&ForwardLayer::new(old.clone(), key_after::<u64>("/")), "/11").await;
    let _new = group.join_with_partitions("b:1", 2);
    old.shutdown();
    assert_aborted(reader).await;
}
