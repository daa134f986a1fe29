//! A body returns one error and then ends, so that a reader that skips errors ends too.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::routing::any;
use bytes::Bytes;
use futures_util::StreamExt;
use h2::Reason;
use http::{Method, Response};
use http_body::Body as _;
use http_body_util::BodyExt;
use n_and_i_tower::Body;
use tokio::net::TcpStream;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::bodies::{End, Script};
use crate::clock::PacedClock;
use crate::group::{Group, hand_over, layer};
use crate::servers::listen;
use crate::transport::{http2, send, serve, streams};

/// Reads `body` without stopping at an error, and returns the number of errors. Gives up after
/// 100 frames, so that a body that repeats its error fails a test instead of blocking it.
async fn count_errors<B: http_body::Body>(body: B) -> usize {
    let errors = body.into_data_stream().take(100).filter(|next| std::future::ready(next.is_err()));
    timeout(Duration::from_mins(1), errors.count()).await.expect("the body must end")
}

#[tokio::test(start_paused = true)]
async fn an_event_stream_whose_key_has_moved_ends_after_one_error() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let handler = service_fn(async |_| {
        let response = Response::builder().header("content-type", "text/event-stream");
        response.body(Body::new(Script::new(&[b"data: 1\n\n"], End::Stall)))
    });
    let request = http2(Method::GET, "/key", Body::default());
    let response = layer(&owner).layer(handler).oneshot(request).await.unwrap();
    hand_over(&owner, &successor).await;
    assert_eq!(count_errors(response.into_body()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_response_whose_forwarding_replica_stops_ends_after_one_error() {
    let (listener, address) = listen().await;
    let group = Group::new();
    let (owner, front) = (group.owner(&address).await, group.bystander());
    serve(listener, streams().layer(layer(&owner)));
    let _clock = PacedClock::start();
    let forward = layer(&front).with_stream_grace(Duration::ZERO);
    let response = send(&forward, http2(Method::GET, "/hold", Body::default())).await;
    front.handle().stop();
    assert_eq!(count_errors(response.into_body()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_http2_response_that_breaks_ends_after_one_error() {
    let (listener, address) = listen().await;
    let (owner, forward) = Group::with_owner(&address).await;
    let echo = async |request: Request| request.into_body();
    serve(listener, Router::new().fallback(echo).layer(layer(&owner)));
    let _clock = PacedClock::start();
    let (upload, body) = http_body_util::Channel::<Bytes, std::io::Error>::new(1);
    let response = send(&forward, http2(Method::POST, "/key", Body::new(body))).await;
    upload.abort(std::io::ErrorKind::ConnectionReset.into());
    assert_eq!(count_errors(response.into_body()).await, 1);
}

#[tokio::test(start_paused = true)]
async fn an_http2_upload_that_breaks_ends_after_one_error() {
    let (listener, address) = listen().await;
    let owner = Group::new().owner(&address).await;
    let (counts, mut counted) = unbounded_channel();
    let handler = async move |request: Request| {
        tokio::spawn(async move { counts.send(count_errors(request.into_body()).await) });
        axum::body::Body::new(Script::new(&[], End::Stall))
    };
    serve(listener, Router::new().fallback(any(handler)).layer(layer(&owner)));
    let _clock = PacedClock::start();
    let stream = TcpStream::connect(&address).await.unwrap();
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let request = http2(Method::POST, "/key", Body::default()).map(drop);
    let (response, mut upload) = client.send_request(request, false).unwrap();
    let _response = response.await.unwrap();
    upload.send_reset(Reason::INTERNAL_ERROR);
    assert_eq!(counted.recv().await, Some(1));
}

/// The layer buffers an upload that waits for an owner, and so reads the error before the handler.
#[tokio::test(start_paused = true)]
async fn an_upload_that_breaks_while_it_waits_does_not_get_the_size_of_its_buffered_part() {
    let worker = Group::new().join("a:1");
    let handler = service_fn(async |request: http::Request<Body>| {
        let mut body = request.into_body();
        assert_eq!(body.size_hint().exact(), None);
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "part");
        assert!(body.frame().await.unwrap().is_err());
        assert!(body.frame().await.is_none());
        assert!(!body.is_end_stream(), "a failed body must not look complete");
        Response::builder().body(Body::default())
    });
    let upload = Body::new(Script::new(&[b"part"], End::Error));
    sleep(Duration::from_millis(100)).await;
    let response = layer(&worker).layer(handler).oneshot(http2(Method::POST, "/key", upload)).await;
    assert_eq!(response.unwrap().status(), 200);
}
