//! gRPC-Web calls to servers with tonic-web.

use std::convert::identity;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::{Request, StatusCode, Version};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use n_and_i_tower::{Body, ForwardLayer};

use crate::clock::PacedClock;
use crate::replicas::{Replica, TonicWeb};
use crate::service::Chat;

const BINARY: &str = "application/grpc-web";
const BASE64: &str = "application/grpc-web-text";

/// The flags with which gRPC-Web's frames begin.
const MESSAGE: u8 = 0;
const TRAILERS: u8 = 0x80;

fn frame(flags: u8, text: &str) -> Vec<u8> {
    let length = u32::try_from(text.len()).unwrap().to_be_bytes();
    [&[flags], length.as_slice(), text.as_bytes()].concat()
}

fn successful_answer(text: &str) -> Vec<u8> {
    [frame(MESSAGE, text), frame(TRAILERS, "grpc-status:0\r\n")].concat()
}

/// Returns a client that speaks only `version`.
fn client(version: Version) -> Client<HttpConnector, Body> {
    Client::builder(TokioExecutor::new()).http2_only(version == Version::HTTP_2).build_http()
}

/// Calls a method with one message, and returns the response body, which is always binary.
async fn call(
    replica: &Replica,
    method: &str,
    version: Version,
    content_type: &str,
    text: &str,
) -> Bytes {
    let mut body = frame(MESSAGE, text);
    if content_type == BASE64 {
        body = BASE64_STANDARD.encode(body).into_bytes();
    }
    let request = Request::post(format!("http://{}/test.Rooms/{method}", replica.address))
        .header("content-type", content_type)
        .header("accept-encoding", "gzip, deflate, br, zstd")
        .header("connection", "keep-alive")
        .body(Body::new(Full::from(body)))
        .unwrap();
    let response = client(version).request(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers().get("grpc-message"), None);
    response.into_body().collect().await.unwrap().to_bytes()
}

async fn assert_forwarded(
    web: TonicWeb,
    version: Version,
    configure: fn(ForwardLayer) -> ForwardLayer,
) {
    let (owner, front) = Replica::pair_with(web, configure).await;
    let _clock = PacedClock::start();
    for content_type in [BINARY, BASE64] {
        // The layer reads the small body ahead, and streams the large one.
        for length in [5, 100_000] {
            let text = "a".repeat(length);
            let answer = call(&front, "Join", version, content_type, &text).await;
            assert!(answer == successful_answer(&text), "{length} bytes as {content_type}");
        }
    }
    assert_eq!((owner.runs(), front.runs()), (4, 0));
}

#[tokio::test(start_paused = true)]
async fn http1_calls_are_forwarded_with_tonic_web_outside() {
    assert_forwarded(TonicWeb::Outside, Version::HTTP_11, identity).await;
}

#[tokio::test(start_paused = true)]
async fn http2_calls_are_forwarded_with_tonic_web_outside() {
    assert_forwarded(TonicWeb::Outside, Version::HTTP_2, identity).await;
}

#[tokio::test(start_paused = true)]
async fn a_custom_client_forwards_calls_with_tonic_web_outside() {
    let configure = |layer: ForwardLayer| layer.with_client(client(Version::HTTP_2));
    for version in [Version::HTTP_11, Version::HTTP_2] {
        assert_forwarded(TonicWeb::Outside, version, configure).await;
    }
}

#[tokio::test(start_paused = true)]
async fn http1_calls_are_forwarded_with_tonic_web_inside() {
    assert_forwarded(TonicWeb::Inside, Version::HTTP_11, identity).await;
}

#[tokio::test(start_paused = true)]
async fn http2_calls_are_forwarded_with_tonic_web_inside() {
    assert_forwarded(TonicWeb::Inside, Version::HTTP_2, identity).await;
}

#[tokio::test(start_paused = true)]
async fn an_http1_call_keeps_its_host_when_it_is_forwarded_by_http2() {
    let (_owner, front) = Replica::pair_with(TonicWeb::Outside, identity).await;
    let _clock = PacedClock::start();
    let answer = call(&front, "Host", Version::HTTP_11, BINARY, "").await;
    assert_eq!(answer, successful_answer(&front.address));
}

/// With a length, calls share a connection, and the owner reads a body before it takes the guard.
#[tokio::test(start_paused = true)]
async fn a_small_call_is_forwarded_with_its_decoded_length() {
    let (_owner, front) = Replica::pair_with(TonicWeb::Outside, identity).await;
    let _clock = PacedClock::start();
    let length = frame(MESSAGE, "hello").len().to_string();
    for content_type in [BINARY, BASE64] {
        let answer = call(&front, "Length", Version::HTTP_2, content_type, "hello").await;
        assert_eq!(answer, successful_answer(&length));
    }
}

#[tokio::test(start_paused = true)]
async fn an_http1_call_with_a_huge_head_cuts_no_stream() {
    let (_owner, front) = Replica::pair_with(TonicWeb::Outside, identity).await;
    let _clock = PacedClock::start();
    let mut chat = Chat::open(&front.address).await;
    let padding = "a".repeat(60_000);
    for (query, cookie_length) in [("", 100_000), (padding.as_str(), 10_000)] {
        // Without a body, the call would share the connection of the chat.
        let request = Request::post(format!("http://{}/test.Rooms/Join?{query}", front.address))
            .header("content-type", BINARY)
            .header("cookie", "a".repeat(cookie_length))
            .body(Body::default())
            .unwrap();
        let response = client(Version::HTTP_11).request(request).await.unwrap();
        chat.assert_works().await;
        assert!(response.status().is_client_error(), "{response:?}");
    }
}
