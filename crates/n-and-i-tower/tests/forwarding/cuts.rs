//! When a forwarded response is cut short, and what its caller then sees.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use h2::Reason;
use http::{Method, Request, Response, Version};
use http_body_util::{BodyExt, Channel};
use n_and_i_tower::{Body, ForwardLayer};
use tokio::time::{Instant, sleep, timeout};
use tower::service_fn;

use crate::bodies::{End, Script, receive};
use crate::clock::PacedClock;
use crate::group::{Group, hand_over, layer};
use crate::replies::Reply;
use crate::servers::listen;
use crate::transport::{http2, send};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn grpc_call() -> Request<Body> {
    let mut request = http2(Method::POST, "/key", Body::default());
    request.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    request
}

/// Forwards a call to a scripted owner that gives `response`, and returns the caller's response.
async fn relay(layer: ForwardLayer, response: Response<Body>, to_pings: Reply) -> Response<Body> {
    let response = Arc::new(Mutex::new(Some(response)));
    let owner = service_fn(move |request: Request<Body>| {
        let response = response.lock().unwrap().take();
        async move {
            if let Some(response) = response {
                return Ok(response);
            }
            assert_eq!((request.method(), request.version()), (&Method::OPTIONS, Version::HTTP_2));
            assert_eq!(request.uri(), "http://a:1/.n-and-i-ping");
            to_pings.perform().await
        }
    });
    send(&layer.with_client(owner), grpc_call()).await
}

#[tokio::test(start_paused = true)]
async fn a_quiet_response_is_cut_two_seconds_after_a_takeover_if_a_ping_gets_no_reaction() {
    for (to_pings, moves_here, is_frozen) in [
        (Reply::Silence, true, true),
        (Reply::Silence, false, true),
        (Reply::ConnectError(ErrorKind::TimedOut), true, true),
        (Reply::Answer, true, false),
        // A server that shuts down gracefully does either while it finishes its responses.
        (Reply::ConnectError(ErrorKind::ConnectionRefused), true, false),
        (Reply::Break, true, false),
    ] {
        let group = Group::new();
        let (owner, front) = (group.owner("a:1").await, group.bystander());
        let quiet = Response::new(Body::new(Script::new(&[], End::Stall)));
        let response = relay(layer(&front), quiet, to_pings).await;
        let reader = tokio::spawn(receive(response.into_body()));
        sleep(5 * SECOND).await;
        assert!(!reader.is_finished(), "the response must last while the owner has the partition");

        hand_over(&owner, &if moves_here { front } else { group.bystander() }).await;
        let moved_at = Instant::now();
        let received = timeout(8 * SECOND, reader).await;
        assert_eq!(received.is_ok(), is_frozen, "{to_pings:?}");
        if let Ok(received) = received {
            assert_eq!(received.unwrap().1, End::Error);
            let delay = moved_at.elapsed();
            // A ping that fails does not have to wait for its timeout.
            let least = if matches!(to_pings, Reply::Silence) { SECOND } else { SECOND / 4 };
            assert!((least..=3 * SECOND).contains(&delay), "{to_pings:?}: {delay:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_that_freezes_long_after_the_takeover_is_cut_off_too() {
    let group = Group::new();
    let (owner, front) = (group.owner("a:1").await, group.bystander());
    let frozen_at = Instant::now() + 20 * SECOND;
    let quiet = Response::new(Body::new(Script::new(&[], End::Stall)));
    let response = relay(layer(&front), quiet, Reply::AnswerUntil(frozen_at)).await;
    let reader = tokio::spawn(receive(response.into_body()));
    hand_over(&owner, &front).await;
    assert_eq!(timeout(MINUTE, reader).await.unwrap().unwrap().1, End::Error);
    assert!((SECOND..=4 * SECOND).contains(&frozen_at.elapsed()), "{:?}", frozen_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_that_answers_no_ping_is_cut_off_only_when_it_stops_sending() {
    let group = Group::new();
    let (owner, front) = (group.owner("a:1").await, group.bystander());
    let (mut sender, body) = Channel::<Bytes>::new(1);
    let response = relay(layer(&front), Response::new(Body::new(body)), Reply::Silence).await;
    let reader = tokio::spawn(receive(response.into_body()));
    hand_over(&owner, &front).await;
    for _ in 0..40 {
        sender.send_data("#".into()).await.expect("the response must go on");
        sleep(SECOND / 4).await;
    }
    assert_eq!(timeout(2 * SECOND, reader).await.unwrap().unwrap(), (vec![b'#'; 40], End::Error));
}

#[tokio::test(start_paused = true)]
async fn a_busy_response_is_cut_ten_seconds_after_the_stop_or_after_its_later_start() {
    for starts_after_stop in [false, true] {
        let group = Group::new();
        let (_owner, front) = (group.owner("a:1").await, group.bystander());
        let endless = || {
            let chunks = stream::repeat("#").map(io::Result::Ok);
            let response = Response::new(Body::new(axum::body::Body::from_stream(chunks)));
            relay(layer(&front), response, Reply::Answer)
        };
        let mut body = endless().await.into_body();
        body.frame().await.unwrap().unwrap();
        sleep(20 * SECOND).await;
        drop(endless().await); // refreshes the cached owners
        front.handle().stop();
        front.handle().after_stop(Duration::ZERO).await;
        if starts_after_stop {
            sleep(3 * SECOND).await;
            body = endless().await.into_body();
        }

        let start = Instant::now();
        while body.frame().await.unwrap().is_ok() && start.elapsed() < MINUTE {
            sleep(SECOND / 10).await;
        }
        assert_eq!(start.elapsed().as_secs(), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_grpc_stream_is_unavailable_unless_it_is_inside_a_message_of_over_4_mib() {
    const WHOLE: &[u8] = b"\0\0\0\0\x02ab";
    const START_OF_4_MIB: &[u8] = b"\0\0\x40\0\0a";
    const START_OF_MORE: &[u8] = b"\0\0\x40\0\x01a";
    let (_owner, forward) = Group::with_owner("a:1").await;
    for (part, end, passed, expected) in [
        (START_OF_4_MIB, End::Error, &[][..], End::grpc_status(14)),
        (START_OF_MORE, End::Error, START_OF_MORE, End::Error),
        // If the owner itself ends the stream inside a message, the caller sees that.
        (START_OF_4_MIB, End::grpc_status(0), START_OF_4_MIB, End::grpc_status(0)),
        (START_OF_4_MIB, End::Complete, START_OF_4_MIB, End::Complete),
    ] {
        let response = Response::builder().header("content-type", "application/grpc");
        let response = response.header("content-length", 5 << 20);
        let last = [&WHOLE[3..], part].concat();
        let response = response.body(Body::new(Script::new(&[&WHOLE[..3], &last], end))).unwrap();
        let response = relay(forward.clone(), response, Reply::Answer).await;
        assert_eq!(
            response.headers().get("content-length"),
            None,
            "a length forbids an early status"
        );
        assert_eq!(receive(response.into_body()).await, ([WHOLE, passed].concat(), expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_response_ends_with_an_error_unless_it_is_grpc_over_http2() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    for (version, status, content_type) in [
        (Version::HTTP_2, 200, "text/plain"),
        (Version::HTTP_2, 403, "application/grpc"),
        // HTTP/1.1 may drop the trailers with the status, so that the part would look complete.
        (Version::HTTP_11, 200, "application/grpc"),
    ] {
        let owner = service_fn(move |_| async move {
            let response = Response::builder().status(status).header("content-type", content_type);
            response.header("content-length", 9).body(Script::new(&[b"no"], End::Error))
        });
        let mut request = grpc_call();
        *request.version_mut() = version;
        let response = send(&forward.clone().with_client(owner), request).await;
        assert_eq!(response.headers()["content-length"], "9");
        assert_eq!(receive(response.into_body()).await, (b"no".into(), End::Error));
    }
}

/// Clients retry `UNAVAILABLE`, which must not hide that a running owner has failed the call.
#[tokio::test(start_paused = true)]
async fn a_grpc_stream_that_its_owner_resets_is_unavailable_only_if_the_server_goes_away() {
    for (closes_connection, reason, expected) in [
        (false, Reason::INTERNAL_ERROR, End::Error),
        (false, Reason::CANCEL, End::grpc_status(14)),
        (true, Reason::INTERNAL_ERROR, End::grpc_status(14)),
    ] {
        let (listener, address) = listen().await;
        let (_owner, forward) = Group::with_owner(&address).await;
        let _clock = PacedClock::start();
        let call = tokio::spawn(async move { send(&forward, grpc_call()).await });
        let mut server = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let (_, mut responder) = server.accept().await.unwrap().unwrap();
        let head = Response::builder().header("content-type", "application/grpc").body(());
        let mut stream = responder.send_response(head.unwrap(), false).unwrap();
        let response = tokio::select! {
            response = call => response.unwrap(),
            _ = server.accept() => panic!("the connection must stay open"),
        };

        if closes_connection {
            server.abrupt_shutdown(reason);
        } else {
            stream.send_reset(reason);
        }
        tokio::spawn(async move { server.accept().await });
        assert_eq!(receive(response.into_body()).await.1, expected, "{reason:?}");
    }
}
