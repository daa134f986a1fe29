//! Bodies with empty chunks. h2 closes a connection that has received over 100 of them.

use std::convert::Infallible;

use axum::routing::any;
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use n_and_i_tower::Body;

use crate::clock::PacedClock;
use crate::group::{Group, layer, status_and_text};
use crate::servers::listen;
use crate::transport::{Call, http2, send, serve, streams};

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
