//! When the built-in client opens, shares and closes its connections.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use futures_util::future::join_all;
use http::{Method, Response, Version};
use n_and_i_test_support::eventually_async;
use n_and_i_tower::Body;
use tokio::time::{Instant, sleep, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::clock::PacedClock;
use crate::group::{Group, hand_over, layer};
use crate::servers::{listen, serve_connection};
use crate::transport::{Call, http2, read, send, serve, sized, streams};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_connection_is_closed_after_it_has_been_idle_for_90_seconds() {
    let (listener, address) = listen().await;
    let group = Group::new();
    let (_owner, front) = (group.owner(&address).await, group.bystander());
    // Each version has its own layer, so that one connection cannot keep the other one open.
    let layers = [(Version::HTTP_11, layer(&front)), (Version::HTTP_2, layer(&front))];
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
        for (version, forward) in &layers {
            let mut request = http2(Method::GET, "/", Body::default());
            *request.version_mut() = *version;
            assert_eq!(send(forward, request).await.status(), 200);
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
async fn uploads_that_cannot_block_each_other_share_one_connection() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    let connections = serve(listener, streams());
    let echo = async |length| {
        let response = send(&forward, http2(Method::PUT, "/", sized(length))).await;
        read(&mut response.into_body(), length).await;
    };
    join_all([1_000; 20].map(echo)).await;
    for _ in 0..2 {
        // The pauses let the connection's window recover.
        echo(1_500_000).await;
        sleep(SECOND / 5).await;
        Call::open(&forward, "/").await.echo(3).await;
        sleep(SECOND / 5).await;
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn an_upload_avoids_the_only_connection_if_unread_uploads_can_fill_its_window() {
    let check = async |(lengths, simultaneous): (&[usize], usize)| {
        let (listener, address) = listen().await;
        let (_owner, forward) = Group::with_owner(&address).await;
        serve(listener, streams());
        let mut held = Vec::new();
        for &length in lengths {
            held.push(send(&forward, http2(Method::PUT, "/hold", sized(length))).await);
            sleep(SECOND / 10).await;
        }
        // This upload has not used any of the window yet when the next one is placed.
        let upload = send(&forward, http2(Method::PUT, "/hold", sized(simultaneous)));
        let echo = send(&forward, http2(Method::PUT, "/", sized(1_500_000)));
        let (_held, response) = tokio::join!(upload, echo);
        read(&mut response.into_body(), 1_500_000).await;
    };
    let _clock = PacedClock::with_speedup(2);
    // hyper's server has a window of 1 MiB.
    let cases = [(&[3 << 20][..], 0), (&[1 << 20], 0), (&[1 << 19, 1 << 19], 0), (&[0], 3 << 20)];
    join_all(cases.map(check)).await;
}

#[tokio::test(start_paused = true)]
async fn an_open_upload_is_not_blocked_by_later_unread_uploads_of_known_length() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    serve(listener, streams());
    let mut call = Call::open(&forward, "/").await;
    // Together, they fill the 1 MiB window of hyper's server.
    let hold = async || send(&forward, http2(Method::PUT, "/hold", sized(1 << 19))).await;
    let _held = (hold().await, hold().await);
    sleep(SECOND / 10).await;
    call.echo(100_000).await;
}

#[tokio::test(start_paused = true)]
async fn one_unread_upload_blocks_no_other_even_if_more_than_32_are_open() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    serve(listener, streams());
    // The unread upload reuses a connection that was opened for a request without a body.
    send(&forward, http2(Method::GET, "/", Body::default())).await;
    let mut unread = Call::open(&forward, "/hold").await;
    let mut calls = join_all((0..33).map(|_| Call::open(&forward, "/"))).await;
    unread.upload.send_data(vec![7; 2 << 20].into()).await.unwrap();
    sleep(SECOND / 10).await;
    join_all(calls.iter_mut().map(|call| call.echo(3))).await;
}

#[tokio::test(start_paused = true)]
async fn no_task_outlives_an_http1_connection_that_the_owner_closes_after_its_response() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    let closing = async || ([("connection", "close")], vec![7; 1_000_000]);
    serve(listener, Router::new().fallback(closing));
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    // The pool starts one task that stays.
    let lasting_tasks = tasks() + 1;
    for _ in 0..3 {
        read(&mut send(&forward, http::Request::default()).await.into_body(), 1_000_000).await;
    }
    eventually_async("the tasks end", || (tasks() <= lasting_tasks).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn an_http2_connection_that_the_owner_has_closed_without_a_goaway_is_replaced() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    for _ in 0..2 {
        let accept = async {
            let answer = service_fn(async |_| Ok::<_, Infallible>(Response::default()));
            let (socket, _) = listener.accept().await.unwrap();
            tokio::spawn(serve_connection(socket, answer)).abort_handle()
        };
        let (response, server) = tokio::join!(
            send(&forward, http2(Method::POST, "/", sized(3))),
            timeout(20 * SECOND, accept)
        );
        assert_eq!(response.status(), 200);
        server.unwrap().abort();
        sleep(SECOND / 5).await;
    }
}

/// Linux ignores connection attempts while a listener's queue is full, as a vanished host does.
#[cfg(target_os = "linux")]
#[tokio::test(start_paused = true)]
async fn a_connect_that_hangs_is_given_up_after_one_second() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let (_owner, forward) = Group::with_owner(&address.to_string()).await;
    sleep(SECOND).await;
    let _clock = PacedClock::with_speedup(2);
    let mut queued = Vec::new();
    while let Ok(stream) = timeout(SECOND / 2, tokio::net::TcpStream::connect(address)).await {
        queued.push(stream.unwrap());
    }

    // The request fails as soon as it would have to wait for a retry.
    let start = Instant::now();
    let response = send(&forward.with_waiting_limit(0), http::Request::default()).await;
    assert_eq!((response.status().as_u16(), start.elapsed().as_secs()), (503, 1));
}

#[tokio::test(start_paused = true)]
async fn sixteen_new_streams_are_cancelled_at_once_and_further_ones_after_two_seconds() {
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
    serve(listener, Router::new().route("/quick", get("ok")).fallback(hang));
    // Answered requests do not count.
    send(&forward, http2(Method::GET, "/quick", Body::default())).await;

    let requests = (0..20).map(|_| send(&forward, http2(Method::GET, "/", Body::default())));
    timeout(SECOND, join_all(requests)).await.unwrap_err();
    assert_eq!(Arc::weak_count(&handlers), 20);
    sleep(SECOND * 3 / 4).await;
    assert_eq!(Arc::weak_count(&handlers), 4);
    sleep(SECOND).await;
    assert_eq!(Arc::weak_count(&handlers), 0);

    // The earlier resets no longer count.
    timeout(SECOND / 2, send(&forward, http2(Method::GET, "/", Body::default())))
        .await
        .unwrap_err();
    sleep(SECOND * 3 / 4).await;
    assert_eq!(Arc::weak_count(&handlers), 0);
}
