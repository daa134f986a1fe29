//! Uploads that are too large to send twice, to an owner that does not serve yet.

use std::io;
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{Method, StatusCode, Version};
use http_body_util::BodyExt;
use n_and_i::{Handle, KeyedState, MemoryStorage};
use n_and_i_tower::{Body, ForwardLayer};
use tokio::time::sleep;

use crate::clock::PacedClock;
use crate::group::{Group, key_of, layer, status_and_text, until_owner_of_first_partition};
use crate::servers::listen;
use crate::transport::{http2, send, serve, sized};

const LENGTH: usize = 3 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// Starts a replica that calls `serve` after `delay`, and answers with the length of each upload.
/// Its timeout is 3 seconds.
async fn replica(group: &Group, delay: Duration) -> Handle {
    let (listener, address) = listen().await;
    let peers = group.discover(&address, 1);
    let worker = peers.handle();
    let state = KeyedState::new(peers.handle(), MemoryStorage::<String, u32>::new());
    let layer = ForwardLayer::for_state(state.clone(), key_of).with_timeout(3 * SECOND);
    tokio::spawn(peers.run_each(async move |partition| {
        partition.pause(delay).await;
        state.serve(&partition).await
    }));
    let measure = async |request: Request| {
        request.into_body().collect().await.unwrap().aggregate().remaining().to_string()
    };
    serve(listener, Router::new().fallback(measure).layer(layer));
    worker
}

fn of_unknown_length() -> Body {
    let frame = Bytes::from_static(&[7; 16 << 10]);
    let count = LENGTH / frame.len();
    let frames = stream::repeat(frame).take(count).map(io::Result::Ok);
    Body::new(axum::body::Body::from_stream(frames))
}

async fn assert_arrives(forward: &ForwardLayer, version: Version, body: Body) {
    let mut request = http2(Method::PUT, "/key", body);
    *request.version_mut() = version;
    let answer = status_and_text(send(forward, request).await).await;
    assert_eq!(answer, (StatusCode::OK, LENGTH.to_string()), "{version:?}");
}

#[tokio::test(start_paused = true)]
async fn an_upload_reaches_the_successor_of_an_owner_that_stops_while_it_loads() {
    let group = Group::new();
    let owner = replica(&group, 3600 * SECOND).await;
    until_owner_of_first_partition(&owner).await;
    replica(&group, Duration::ZERO).await;
    let forward = layer(&group.bystander());
    sleep(3 * SECOND).await;
    let _clock = PacedClock::start();
    let stop = async {
        sleep(SECOND / 2).await;
        owner.stop();
    };
    tokio::join!(assert_arrives(&forward, Version::HTTP_2, of_unknown_length()), stop);
}

/// The wait is over half of the owner's timeout, after which it would refuse a small request.
#[tokio::test(start_paused = true)]
async fn uploads_wait_until_the_owner_starts_to_serve() {
    for delay in [Duration::ZERO, 2 * SECOND] {
        let group = Group::new();
        until_owner_of_first_partition(&replica(&group, delay).await).await;
        let forward = layer(&group.bystander());
        let _clock = PacedClock::start();
        let mut uploads = Vec::new();
        for version in [Version::HTTP_11, Version::HTTP_2] {
            for body in [of_unknown_length(), sized(LENGTH)] {
                uploads.push(assert_arrives(&forward, version, body));
            }
        }
        join_all(uploads).await;
    }
}
