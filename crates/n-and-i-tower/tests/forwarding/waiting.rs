//! What requests wait for, how many may, and what their waiting costs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use bytes::Buf;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Request, Response, Version};
use http_body::Frame;
use http_body_util::{BodyExt, Channel, StreamBody};
use n_and_i_core_support::effort::short_or_full;
use n_and_i_tower::{Body, ForwardError, ForwardLayer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tower::{Layer, ServiceExt, service_fn};

use crate::bodies::{End, Script, receive};
use crate::clock::PacedClock;
use crate::decisions::{ask, delivering, handler};
use crate::group::{
    Group, MARKER, RECIPIENT, Worker, crash, hand_over, id_of, layer,
    until_owner_of_first_partition,
};
use crate::replies::Reply;
use crate::servers::{front, listen};
use crate::transport::{self, Ending, send};

const SECOND: Duration = Duration::from_secs(1);

/// A custom client's view of an owner.
#[derive(Default)]
struct Network {
    is_up: AtomicBool,
    attempts: AtomicUsize,
}

impl Network {
    /// While the owner is down, a connect fails after `delay`. Its handler takes that long too.
    fn attach(layer: ForwardLayer, delay: Duration) -> (ForwardLayer, Arc<Self>) {
        let network = Arc::new(Self::default());
        let shared = Arc::clone(&network);
        let layer = layer.with_client(service_fn(move |_| {
            shared.attempts.fetch_add(1, Ordering::SeqCst);
            let is_up = shared.is_up.load(Ordering::SeqCst);
            async move {
                sleep(delay).await;
                if !is_up {
                    return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
                }
                Ok(Response::new(Body::default()))
            }
        }));
        (layer, network)
    }
}

fn spawn_request(layer: &ForwardLayer) -> JoinHandle<u16> {
    let layer = layer.clone();
    tokio::spawn(async move { ask(&layer, "/key").await.0.as_u16() })
}

#[tokio::test(start_paused = true)]
async fn requests_for_an_unreachable_owner_share_their_retries_and_succeed_when_it_is_back() {
    // A closed port fails at once, and a vanished host at the connect timeout.
    for (delay, max_attempts) in [(Duration::ZERO, 20), (SECOND, 4)] {
        let (_owner, forward) = Group::with_owner("a:1").await;
        let (forward, network) = Network::attach(forward, delay);
        let mut requests = vec![spawn_request(&forward)];
        sleep(delay + SECOND / 10).await;
        let count = short_or_full(30, 300);
        for _ in 0..count {
            requests.push(spawn_request(&forward));
            sleep(3 * SECOND / count).await;
        }
        let attempts = network.attempts.load(Ordering::SeqCst);
        assert!((3..=max_attempts).contains(&attempts), "{attempts}");

        network.is_up.store(true, Ordering::SeqCst);
        let start = Instant::now();
        assert!(join_all(requests).await.into_iter().all(|status| status.unwrap() == 200));
        assert!(start.elapsed() < 3 * delay + SECOND / 2, "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_or_cancelled_retry_does_not_block_other_requests_to_the_same_owner() {
    for is_cancelled in [false, true] {
        let (_owner, forward) = Group::with_owner("a:1").await;
        let attempts = Arc::new(AtomicUsize::new(0));
        // A request no longer counts as waiting once its retry is in flight.
        let forward = forward.with_waiting_limit(1).with_client(service_fn(move |_| {
            let number = attempts.fetch_add(1, Ordering::SeqCst);
            async move {
                match number {
                    0 => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                    1 => std::future::pending().await,
                    _ => Ok(Response::new(Body::default())),
                }
            }
        }));
        let probe = spawn_request(&forward);
        sleep(SECOND / 2).await;
        if is_cancelled {
            probe.abort();
        }
        let start = Instant::now();
        assert_eq!(spawn_request(&forward).await.unwrap(), 200);
        let limit = if is_cancelled { SECOND / 10 } else { SECOND * 3 / 2 };
        assert!(start.elapsed() < limit, "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn retries_to_a_worker_that_keeps_refusing_back_off() {
    for is_refused_by_server in [false, true] {
        let (_owner, forward) = Group::with_owner("a:1").await;
        let attempts = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&attempts);
        let forward = forward.with_client(service_fn(move |_| {
            counter.fetch_add(1, Ordering::SeqCst);
            async move {
                if is_refused_by_server {
                    let ending = Ending::Reset(h2::Reason::REFUSED_STREAM);
                    return Reply::Http2Error(ending).perform().await;
                }
                let refusal =
                    Response::builder().status(421).header("n-and-i-forwarded", "not-owner");
                Ok(refusal.body(Body::default())?)
            }
        }));
        assert_eq!(ask(&forward, "/key").await.0, 503);
        let attempts = attempts.load(Ordering::SeqCst);
        assert!((30..135).contains(&attempts), "{attempts} in 30 s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_gets_503_at_once_when_too_many_are_already_waiting() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let (forward, _) = Network::attach(layer(&successor).with_waiting_limit(3), Duration::ZERO);
    let waiting: Vec<_> = (0..3).map(|_| spawn_request(&forward)).collect();
    sleep(SECOND).await;
    let start = Instant::now();
    let (status, text) = ask(&forward, "/key").await;
    assert!(status == 503 && text.contains("3 requests are already waiting"), "{text}");
    assert!(start.elapsed() < SECOND / 100);
    assert_eq!(ask(&forward, "/health").await.0, 200);

    crash(&owner);
    successor.handle().resume();
    assert!(join_all(waiting).await.into_iter().all(|status| status.unwrap() == 200));
    let (forward, _) = Network::attach(forward.with_waiting_limit(0), Duration::ZERO);
    assert_eq!(ask(&forward, "/key").await.0, 200, "a request that need not wait does not count");
}

#[tokio::test(start_paused = true)]
#[ignore = "many calls"]
async fn by_default_10_000_requests_may_wait() {
    let (forward, _) = Network::attach(layer(&Group::new().bystander()), Duration::ZERO);
    let requests = (0..=10_000).map(|_| send(&forward, Request::default()));
    let first = requests.collect::<stream::FuturesUnordered<_>>().next().await.unwrap();
    let error = first.extensions().get();
    assert!(matches!(error, Some(ForwardError::TooManyWaiting { limit: 10_000 })), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn requests_fail_fast_when_all_replicas_are_shutting_down() {
    for count in [1, 2] {
        let group = Group::new();
        let mut workers = vec![group.owner("a:1").await];
        workers.extend((1..count).map(|_| group.join("b:1")));
        sleep(5 * SECOND).await;
        let forward = layer(&workers[0]);
        let (forward, _) = Network::attach(forward, Duration::ZERO);
        for worker in &workers {
            worker.handle().shutdown();
        }
        let mut last = None;
        for _ in 0..100 {
            let start = Instant::now();
            last = Some(ask(&forward, "/key").await);
            assert!(start.elapsed() < SECOND / 2, "{last:?} after {:?}", start.elapsed());
            sleep(SECOND / 20).await;
        }
        let (status, text) = last.unwrap();
        assert_eq!((status.as_u16(), &*text), (503, "the last replica is shutting down"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_replica_waits_for_a_successor_that_has_joined_a_moment_ago() {
    let group = Group::new();
    let stopping = group.owner("a:1").await;
    stopping.handle().shutdown();
    sleep(SECOND).await;
    assert_eq!(ask(&layer(&stopping), "/key").await.0, 503);
    let successor = group.join("b:1");
    sleep(SECOND / 1000).await;
    let forward = delivering(layer(&stopping), &layer(&successor));
    assert_eq!(ask(&forward, "/key").await.1, r#"Some("b:1") b"abc""#);
}

#[tokio::test(start_paused = true)]
async fn a_stopping_replica_with_a_successor_fails_no_request() {
    // The successor is a standby, a member, or refused because it has another partition count.
    for (head_start, partitions) in [(SECOND / 10, 1), (10 * SECOND, 1), (10 * SECOND, 2)] {
        let group = Group::new();
        let stopping = group.owner("a:1").await;
        let successor = group.join_with_partitions("b:1", partitions);
        let forward = delivering(layer(&stopping), &layer(&successor));
        sleep(head_start).await;
        stopping.handle().shutdown();
        for _ in 0..300 {
            assert_eq!(ask(&forward, "/key").await.0, 200);
            sleep(SECOND / 100).await;
        }
        assert_eq!(ask(&forward, "/key").await.1, r#"Some("b:1") b"abc""#);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_upload_does_not_delay_a_hand_off() {
    let group = Group::new();
    let (listener, old_address) = listen().await;
    let old = group.owner(&old_address).await;
    let _clock = PacedClock::start();
    let echo = |name| Router::new().fallback(async move |text: String| format!("{name} {text}"));
    tokio::spawn(axum::serve(listener, echo("old").layer(layer(&old))).into_future());
    let (listener, address) = listen().await;
    let new = group.join(&address);
    new.handle().force_drain().unwrap();
    tokio::spawn(axum::serve(listener, echo("new").layer(layer(&new))).into_future());

    let mut stalled = Vec::new();
    for address in [old_address, front(layer(&group.bystander())).await] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let head = "POST /key HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: 4\r\n\
            expect: 100-continue\r\n\r\n";
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut interim = [0; 25];
        stream.read_exact(&mut interim).await.unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(b"ab").await.unwrap();
        stalled.push(stream);
    }
    hand_over(&old, &new).await;
    // Had the requests taken a guard, the old owner's handler would be reading them.
    for mut stream in stalled {
        stream.write_all(b"cd").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with("new abcd"), "{response}");
    }
}

async fn echo(request: Request<Body>) -> io::Result<Response<Body>> {
    Ok(Response::new(request.into_body()))
}

/// Starts an HTTP/2 upload of `frames` times 16 KiB. Returns how many frames have been read.
fn spawn_upload(
    layer: &ForwardLayer,
    frames: usize,
    headers: &[(&str, &str)],
) -> (JoinHandle<usize>, Arc<AtomicUsize>) {
    let read = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&read);
    let data = stream::repeat_with(move || {
        counter.fetch_add(1, Ordering::SeqCst);
        Frame::data(bytes::Bytes::from_static(&[7; 16 << 10]))
    });
    let trailers = Frame::trailers(HeaderMap::from_iter([(http::header::ETAG, 1.into())]));
    let body =
        StreamBody::new(data.take(frames).chain(stream::iter([trailers])).map(io::Result::Ok));
    let mut request = Request::post("/key").version(Version::HTTP_2);
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    let response = layer.layer(service_fn(echo)).oneshot(request.body(body).unwrap());
    let length = tokio::spawn(async move {
        let all = response.await.unwrap().into_body().collect().await.unwrap();
        assert!(all.trailers().is_some());
        all.aggregate().remaining()
    });
    (length, read)
}

#[tokio::test(start_paused = true)]
async fn uploads_waiting_for_an_owner_are_buffered_within_a_memory_budget_and_arrive_whole() {
    const FRAMES_PER_MIB: usize = 64;
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let (forward, _) = Network::attach(layer(&successor), Duration::ZERO);

    // Each upload stops at 1 MiB. After 64 of them, only the first frame is read.
    let mut uploads = Vec::new();
    for expected in [[FRAMES_PER_MIB; 64].as_slice(), &[1]].concat() {
        let (upload, read) = spawn_upload(&forward, 2 * FRAMES_PER_MIB, &[]);
        sleep(SECOND / 100).await;
        assert_eq!(read.load(Ordering::SeqCst), expected);
        uploads.push(upload);
    }

    // Without room to read it ahead, a small body is streamed.
    let small = Script::new(&[b"ab", b"cd"], End::Complete).with_length(4);
    let request = Request::post("/key").body(Body::new(small)).unwrap();
    let response = send(&forward.clone().with_client(service_fn(echo)), request).await;
    assert_eq!(receive(response.into_body()).await, (b"abcd".into(), End::Complete));

    // A cancelled request returns its part of the budget.
    for upload in uploads.drain(1..) {
        upload.abort();
    }
    sleep(SECOND / 100).await;
    let (short, read) = spawn_upload(&forward, 3, &[]);
    sleep(SECOND / 100).await;
    assert_eq!(read.load(Ordering::SeqCst), 3);

    hand_over(&owner, &successor).await;
    assert_eq!(short.await.unwrap(), 48 << 10);
    assert_eq!(uploads.remove(0).await.unwrap(), 2 << 20);
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_buffered_again_after_a_failed_attempt_but_not_during_it() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    let forward = forward.with_client(service_fn(async |mut request: Request<Body>| {
        if request.body_mut().frame().await.is_none() {
            return Ok(Response::new(Body::default()));
        }
        sleep(SECOND).await;
        Err(io::Error::from(io::ErrorKind::ConnectionRefused))
    }));
    // Once the owner is known, the upload does not wait for a lookup.
    send(&forward, Request::new(Body::default())).await;
    let (_upload, read) = spawn_upload(&forward, 128, &[]);
    sleep(SECOND / 2).await;
    assert_eq!(read.load(Ordering::SeqCst), 1, "the owner's backpressure must reach the caller");
    sleep(SECOND).await;
    assert_eq!(read.load(Ordering::SeqCst), 1 + 64);
}

#[tokio::test(start_paused = true)]
async fn an_open_upload_returns_its_part_of_the_budget_once_its_buffer_has_been_read() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let (forward, _) = Network::attach(layer(&successor), Duration::ZERO);
    let uploads = (0..64).map(async |_| {
        let body = Script::new(&[&vec![7; 1 << 20]], End::Stall);
        let request = Request::post("/key").version(Version::HTTP_2).body(body).unwrap();
        let mut body = forward.layer(service_fn(echo)).oneshot(request).await.unwrap().into_body();
        transport::read(&mut body, 1 << 20).await;
        body
    });
    let moved = async {
        sleep(SECOND / 10).await;
        hand_over(&owner, &successor).await;
    };
    let _open = tokio::join!(join_all(uploads), moved);

    hand_over(&successor, &owner).await;
    let (_upload, read) = spawn_upload(&forward, 3, &[]);
    sleep(SECOND / 100).await;
    assert_eq!(read.load(Ordering::SeqCst), 3);
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_is_still_loading_buffers_only_256_kib_of_a_forwarded_upload() {
    let peers = Group::new().discover("a:1", 1);
    until_owner_of_first_partition(&peers.handle()).await;
    let loading = layer(&Worker::new(peers.handle()));
    let id = id_of(&peers.handle()).await;
    let (_upload, read) = spawn_upload(&loading, 128, &[(MARKER, "/"), (RECIPIENT, &id)]);
    sleep(SECOND).await;
    assert_eq!(read.load(Ordering::SeqCst), 16);
}

#[tokio::test(start_paused = true)]
async fn a_body_keeps_its_trailers_when_it_is_read_ahead_prefetched_or_replayed() {
    for (version, is_sized, is_read_by_attempt) in [
        (Version::HTTP_2, true, false),
        (Version::HTTP_2, false, false),
        (Version::HTTP_11, false, true),
    ] {
        let group = Group::new();
        let (owner, successor) = (group.owner("a:1").await, group.bystander());
        let refuse = service_fn(move |request: Request<Body>| async move {
            if is_read_by_attempt {
                receive(request.into_body()).await;
            }
            Err::<Response<Body>, _>(io::Error::from(io::ErrorKind::ConnectionRefused))
        });
        let body = Script::new(&[b"ab", b"c"], End::grpc_status(0));
        let body = if is_sized { body.with_length(3) } else { body };
        let request = Request::post("/key").version(version).body(body).unwrap();
        let response = tokio::spawn(
            layer(&successor).with_client(refuse).layer(service_fn(echo)).oneshot(request),
        );
        sleep(SECOND).await;
        hand_over(&owner, &successor).await;
        let received = receive(response.await.unwrap().unwrap().into_body()).await;
        assert_eq!(received, (b"abc".into(), End::grpc_status(0)), "{version:?}, {is_sized}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_small_body_of_known_length_is_read_before_the_handler_runs() {
    let owner = Group::new().owner("a:1").await;
    let id = id_of(owner.handle()).await;
    let announced = |length| Body::new(Script::new(&[], End::Stall).with_length(length));
    for is_forwarded in [false, true] {
        let request = |method: &str, body: Body| {
            let mut request = Request::builder().method(method).uri("/key");
            if is_forwarded {
                request = request.header(MARKER, "/").header(RECIPIENT, &id);
            }
            request.body(body).unwrap()
        };
        let small = request("POST", announced(64 << 10));
        let response = layer(&owner).layer(service_fn(handler)).oneshot(small).await.unwrap();
        assert_eq!(response.status(), 408);
        assert!(matches!(response.extensions().get(), Some(ForwardError::SlowRequestBody { .. })));

        let (_sender, stream) = Channel::<bytes::Bytes>::new(1);
        let large = request("POST", announced((64 << 10) + 1));
        let tunnel = request("CONNECT", announced(1));
        for request in [large, tunnel, request("POST", Body::new(stream))] {
            let ignoring = service_fn(async |_| io::Result::Ok(Response::new("ok".to_owned())));
            let response = layer(&owner).layer(ignoring).oneshot(request).await.unwrap();
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "ok");
        }
    }
}
