//! Bodies with empty chunks. h2 closes a connection that has received over 100 of them.

use std::convert::Infallible;
use std::sync::Arc;

use axum::routing::any;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use http::{Method, StatusCode, Version};
use http_body_util::BodyExt;
use n_and_i_test_support::eventually_async;
use n_and_i_tower::Body;

use crate::clock::PacedClock;
use crate::group::{Group, layer, status_and_text};
use crate::servers::listen;
use crate::transport::{Call, http2, read, send, serve, streams};

fn hello_after_empty_chunks(count: usize) -> axum::body::Body {
    let chunks = std::iter::repeat_n("", count).chain(["hello"]);
    axum::body::Body::from_stream(stream::iter(chunks.map(Ok::<_, Infallible>)))
}

/// Sends many requests, each of which must get "hello", while another caller's stream is open.
async fn assert_no_stream_is_cut(path: &str, upload: fn() -> axum::body::Body) {
    let (listener, address) = listen().await;
    let (owner, forward) = Group::with_owner(&address).await;
    let router = streams()
        .route("/download", any(async |_: Bytes| hello_after_empty_chunks(2)))
        .route("/upload", any(async |upload: Bytes| upload));
    serve(listener, router.layer(layer(&owner)));
    let _clock = PacedClock::start();

    let mut other_call = Call::open(&forward, "/echo").await;
    for _ in 0..110 {
        let response = send(&forward, http2(Method::POST, path, Body::new(upload()))).await;
        assert_eq!(status_and_text(response).await, (StatusCode::OK, "hello".to_owned()));
    }
    other_call.echo(1).await;
}

#[tokio::test(start_paused = true)]
async fn empty_chunks_in_responses_cut_no_stream() {
    assert_no_stream_is_cut("/download", || hello_after_empty_chunks(0)).await;
}

#[tokio::test(start_paused = true)]
async fn empty_chunks_in_uploads_cut_no_stream() {
    assert_no_stream_is_cut("/upload", || hello_after_empty_chunks(2)).await;
}

#[tokio::test]
async fn a_long_run_of_empty_chunks_does_not_block_the_thread() {
    let mut body = Body::new(hello_after_empty_chunks(1000));
    assert!(body.frame().now_or_never().is_none());
    assert_eq!(body.collect().await.unwrap().to_bytes(), "hello");
}

#[tokio::test(start_paused = true)]
async fn endless_empty_chunks_hold_no_data_back_and_stop_when_the_caller_leaves() {
    let (listener, address) = listen().await;
    let (owner, forward) = Group::with_owner(&address).await;
    // Each open response body holds a weak reference.
    let bodies = Arc::new(());
    let shared_bodies = Arc::clone(&bodies);
    let endless = async move || {
        let reference = Arc::downgrade(&shared_bodies);
        let chunks = stream::iter(["hello"]).chain(stream::repeat(""));
        axum::body::Body::from_stream(chunks.map(move |chunk| {
            let _held = &reference;
            Ok::<_, Infallible>(chunk)
        }))
    };
    serve(listener, streams().route("/empty", any(endless)).layer(layer(&owner)));
    let _clock = PacedClock::start();

    for version in [Version::HTTP_11, Version::HTTP_2] {
        let mut request = http2(Method::GET, "/empty", Body::default());
        *request.version_mut() = version;
        let mut body = send(&forward, request).await.into_body();
        read(&mut body, "hello".len()).await;
        Call::open(&forward, "/echo").await.echo(1).await;
        assert_eq!(Arc::weak_count(&bodies), 1);
        drop(body);
        let is_dropped = || (Arc::weak_count(&bodies) == 0).then_some(());
        eventually_async("the owner drops the body", is_dropped).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_of_only_empty_chunks_ends() {
    let (listener, address) = listen().await;
    let (owner, forward) = Group::with_owner(&address).await;
    serve(listener, streams().layer(layer(&owner)));
    let _clock = PacedClock::start();
    for version in [Version::HTTP_11, Version::HTTP_2] {
        let chunks = stream::iter([Ok::<_, Infallible>(""); 200]);
        let upload = Body::new(axum::body::Body::from_stream(chunks));
        let mut request = http2(Method::POST, "/echo", upload);
        *request.version_mut() = version;
        let response = send(&forward, request).await;
        assert_eq!(status_and_text(response).await, (StatusCode::OK, String::new()));
    }
}
