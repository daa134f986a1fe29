//! When the built-in client opens, shares and closes its connections.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use futures_util::future::join_all;
use http::{Method, Response, Version};
use n_and_i_tower::Body;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::clock::PacedClock;
use crate::group::{Group, hand_over, layer};
use crate::servers::{listen, serve_connection};
use crate::transport::{Call, http2, send, serve, streams};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_connection_is_closed_after_it_has_been_idle_for_90_seconds() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let clock = PacedClock::start();
    // The server accepts only one connection for each version.
    let server = tokio::spawn(async move {
        let serve_one = async || {
            let answer = service_fn(async |_| Ok::<_, Infallible>(Response::default()));
            serve_connection(listener.accept().await.unwrap().0, answer).await;
            Instant::now()
        };
        join_all([serve_one(), serve_one()]).await
    });
    let use_both = async || {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let mut request = http2(Method::GET, "/", Body::default());
            *request.version_mut() = version;
            assert_eq!(send(&forward, request).await.status(), 200);
        }
    };

    use_both().await;
    drop(clock);
    let clock = PacedClock::with_speedup(100);
    sleep(30 * SECOND).await;
    drop(clock);
    let clock = PacedClock::start();
    use_both().await;
    drop(clock);

    let used_at = Instant::now();
    let _clock = PacedClock::with_speedup(100);
    for closed_at in timeout(110 * SECOND, server).await.expect("both must close").unwrap() {
        assert!(closed_at - used_at >= 89 * SECOND, "closed after {:?}", closed_at - used_at);
    }
}

#[tokio::test(start_paused = true)]
async fn requests_for_a_server_that_sends_no_http2_settings_reach_the_next_owner_together() {
    // The kernel accepts connections, and nobody reads them.
    let (_listener, address) = listen().await;
    let group = Group::new();
    let (owner, successor) = (group.owner(&address).await, group.bystander());
    let _clock = PacedClock::with_speedup(10);
    let local = service_fn(async |_| Ok::<_, Infallible>(Response::new(Body::default())));
    let service = layer(&successor).layer(local);
    let requests =
        (0..5).map(|_| service.clone().oneshot(http2(Method::POST, "/", Body::default())));
    let moved = async {
        sleep(SECOND).await;
        hand_over(&owner, &successor).await;
    };
    let start = Instant::now();
    let (responses, ()) = tokio::join!(join_all(requests), moved);
    assert!(responses.into_iter().all(|response| response.unwrap().status() == 200));
    assert!(start.elapsed() < 10 * SECOND, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_connection_carries_100_streams_and_the_first_32_open_uploads_get_one_each() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let clock = PacedClock::start();
    let connections = serve(listener, streams());
    let mut downloads = Vec::new();
    for count in 1..=101_usize {
        downloads.push(send(&forward, http2(Method::GET, "/hold", Body::default())).await);
        assert_eq!(connections.load(Ordering::SeqCst), count.div_ceil(100));
    }
    drop(clock);

    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    let connections = serve(listener, streams());
    let mut calls = Vec::new();
    for count in 1..=40 {
        calls.push(Call::open(&forward, "/").await);
        assert_eq!(connections.load(Ordering::SeqCst), count.min(32));
    }
}

#[tokio::test(start_paused = true)]
async fn sixteen_new_streams_are_cancelled_at_once_and_further_ones_when_they_are_two_seconds_old()
{
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::with_speedup(2);
    // Each running handler holds a weak reference.
    let handlers = Arc::new(());
    let shared_handlers = Arc::clone(&handlers);
    let hang = async move || {
        let _running = Arc::downgrade(&shared_handlers);
        pending::<()>().await;
    };
    serve(listener, Router::new().fallback(hang));

    let requests = (0..20).map(|_| send(&forward, http2(Method::GET, "/", Body::default())));
    timeout(SECOND, join_all(requests)).await.unwrap_err();
    assert_eq!(Arc::weak_count(&handlers), 20);
    sleep(SECOND * 3 / 4).await;
    assert_eq!(Arc::weak_count(&handlers), 4);
    sleep(SECOND).await;
    assert_eq!(Arc::weak_count(&handlers), 0);
}
