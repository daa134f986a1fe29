//! Current replicas understand what the last release sends, and send what it understands.
//!
//! The samples are the bytes that the last release sent. Of what current replicas send, the tests
//! check only what the last release depends on.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::extract::{ConnectInfo, Request};
use axum::{Extension, Router};
use http::Uri;
use n_and_i::{KeyedState, MemoryStorage};
use n_and_i_tower::{ForwardLayer, Miss};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::clock::PacedClock;
use crate::group::{Group, MARKER, RECIPIENT, id_of, layer, until_owner_of_first_partition};
use crate::servers::{front, listen};
use crate::transport::serve;

macro_rules! sample {
    ($name:literal) => {
        include_str!(concat!("../../../../tests/previous/http/", $name, ".http"))
    };
}

/// A forwarded request whose original URI was only a path.
const REQUEST: &str = sample!("request");
/// A forwarded request whose original URI had a scheme and an authority, as it always has in
/// HTTP/2.
const WITH_ORIGIN: &str = sample!("request-with-origin");
/// A forwarded request from a replica that serves with `ConnectInfo`.
const WITH_CLIENT: &str = sample!("request-with-client");
const NOT_OWNER: &str = sample!("refusal-not-owner");
const NOT_SERVED: &str = sample!("refusal-not-served");
const OTHER_WORKER: &str = sample!("refusal-other-worker");
const SUCCESS: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone";

/// An HTTP/1.1 request or response.
#[derive(Clone, Debug, PartialEq)]
struct Message {
    first_line: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl Message {
    async fn parse(text: &str) -> Self {
        Self::read(&mut text.as_bytes()).await.unwrap()
    }

    /// Returns `None` if the connection is closed.
    async fn read(input: &mut (impl AsyncBufRead + Unpin)) -> Option<Self> {
        let mut lines = input.lines();
        let first_line = lines.next_line().await.ok()??;
        let mut message = Self { first_line, headers: Vec::new(), body: String::new() };
        while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
            message.headers.push((name.to_owned(), value.to_owned()));
        }
        let length = message.header("content-length").map_or(0, |length| length.parse().unwrap());
        input.take(length).read_to_string(&mut message.body).await.ok()?;
        Some(message)
    }

    fn status(&self) -> &str {
        self.first_line.split(' ').nth(1).unwrap()
    }

    fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(candidate, _)| candidate == name)?;
        Some(value)
    }

    fn without(mut self, name: &str) -> Self {
        self.headers.retain(|(candidate, _)| candidate != name);
        self
    }

    fn with(self, name: &str, value: &str) -> Self {
        let mut message = self.without(name);
        message.headers.push((name.to_owned(), value.to_owned()));
        message
    }

    /// Adds so many headers that a replica has to join its own two.
    fn at_header_limit(mut self) -> Self {
        for number in self.headers.len()..99 {
            self = self.with(&format!("x-{number}"), "1");
        }
        self
    }

    /// Returns the client's request from which a replica made this forwarded request.
    fn original(&self) -> Self {
        let origin = self.header(MARKER).unwrap().trim_end_matches('/');
        let mut request = self.clone().without(MARKER).without(RECIPIENT);
        request.first_line = self.first_line.replacen(' ', &format!(" {origin}"), 1);
        request
    }

    /// Sends this request on a new connection, and returns the response.
    async fn send_to(&self, address: &str) -> Self {
        let mut lines = vec![self.first_line.clone()];
        lines.extend(self.headers.iter().map(|(name, value)| format!("{name}: {value}")));
        lines.extend([String::new(), self.body.clone()]);
        let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
        stream.write_all(lines.join("\r\n").as_bytes()).await.unwrap();
        Self::read(&mut stream).await.expect("the replica must respond")
    }
}

/// A current replica, whose handler answers with the URI, the host and the body that it sees.
struct Receiver {
    address: String,
    calls: Arc<AtomicUsize>,
}

impl Receiver {
    async fn start(layer: ForwardLayer) -> Self {
        let (listener, address) = listen().await;
        let calls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&calls);
        let handler = async move |request: Request| {
            counter.fetch_add(1, Ordering::Relaxed);
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            format!("{} {:?} {body:?}", head.uri, head.headers["host"])
        };
        let router = Router::new().fallback(handler).layer(layer);
        tokio::spawn(axum::serve(listener, router).into_future());
        Self { address, calls }
    }

    /// Asserts that the replica does not run `request`, and answers as in the `sample`.
    async fn assert_refuses(&self, request: &Message, sample: &str) {
        let (refusal, expected) =
            (request.send_to(&self.address).await, Message::parse(sample).await);
        assert_eq!(refusal.status(), expected.status());
        for name in [MARKER, "connection"] {
            assert_eq!(refusal.header(name), expected.header(name), "{name}");
        }
        assert_eq!(self.calls.load(Ordering::Relaxed), 0, "the handler must not run");
    }
}

/// Plays a replica of the last release, which gives `refusal` to the first `refusals` requests and
/// serves the others. Returns its address, and the requests that it receives.
async fn previous_owner(
    refusal: &'static str,
    refusals: usize,
) -> (String, UnboundedReceiver<Message>) {
    let (listener, address) = listen().await;
    let (requests, received) = unbounded_channel();
    let count = Arc::new(AtomicUsize::new(0));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (requests, count) = (requests.clone(), Arc::clone(&count));
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                while let Some(request) = Message::read(&mut stream).await {
                    requests.send(request).ok();
                    let is_refused = count.fetch_add(1, Ordering::Relaxed) < refusals;
                    let response = if is_refused { refusal } else { SUCCESS };
                    stream.write_all(response.as_bytes()).await.ok();
                }
            });
        }
    });
    (address, received)
}

#[tokio::test(start_paused = true)]
async fn the_owner_runs_a_request_of_the_last_release_with_its_original_uri() {
    let owner = Group::new().owner("a:1").await;
    let id = id_of(owner.handle()).await;
    let _clock = PacedClock::start();
    let receiver = Receiver::start(layer(&owner)).await;

    let (request, with_origin) = (Message::parse(REQUEST).await, Message::parse(WITH_ORIGIN).await);
    let joined = format!("https://shop.example/?recipient={id}");
    let joined = with_origin.clone().without(RECIPIENT).with(MARKER, &joined);
    let with_host = r#"https://shop.example/counters/0?text=a%20b "shop.example" b"hello""#;
    for (request, seen) in [
        (request.with(RECIPIENT, &id), r#"/scores/1 "game.example" b"42""#),
        (with_origin.with(RECIPIENT, &id), with_host),
        (joined, with_host),
    ] {
        let response = request.send_to(&receiver.address).await;
        assert_eq!((response.status(), &*response.body), ("200", seen), "{request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_owner_refuses_a_request_for_another_worker_as_the_last_release_expects() {
    let owner = Group::new().owner("a:1").await;
    let _clock = PacedClock::start();
    let receiver = Receiver::start(layer(&owner)).await;
    let request = Message::parse(REQUEST).await;
    receiver.assert_refuses(&request, OTHER_WORKER).await;

    let joined = format!("/?recipient={}", request.header(RECIPIENT).unwrap());
    receiver.assert_refuses(&request.without(RECIPIENT).with(MARKER, &joined), OTHER_WORKER).await;
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_not_the_owner_refuses_as_the_last_release_expects() {
    let group = Group::new();
    let (_owner, bystander) = (group.owner("a:1").await, group.bystander());
    let request = Message::parse(REQUEST).await.with(RECIPIENT, &id_of(bystander.handle()).await);
    let _clock = PacedClock::start();
    Receiver::start(layer(&bystander)).await.assert_refuses(&request, NOT_OWNER).await;
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_never_serves_refuses_as_the_last_release_expects() {
    let peers = Group::new().discover("a:1", 1);
    until_owner_of_first_partition(&peers.handle()).await;
    let id = peers.handle().worker_id().unwrap().to_string();
    let state = KeyedState::new(peers.handle(), MemoryStorage::<u64, u64>::new());
    let forward = ForwardLayer::for_state(state, |_| Some(7));
    let _clock = PacedClock::with_speedup(10);
    let receiver = Receiver::start(forward.with_timeout(Duration::from_secs(10))).await;
    receiver.assert_refuses(&Message::parse(REQUEST).await.with(RECIPIENT, &id), NOT_SERVED).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_is_marked_for_the_last_release_and_retried_after_each_of_its_refusals() {
    for (sample, refusal) in
        [(REQUEST, OTHER_WORKER), (WITH_ORIGIN, NOT_OWNER), (REQUEST, NOT_SERVED)]
    {
        let (address, mut received) = previous_owner(refusal, 1).await;
        let (owner, forward) = Group::with_owner(&address).await;
        let expected = Message::parse(sample).await.with(RECIPIENT, &id_of(owner.handle()).await);
        let _clock = PacedClock::start();
        let response = expected.original().send_to(&front(forward).await).await;
        assert_eq!((response.status(), &*response.body), ("200", "done"), "{refusal}");

        assert_eq!(received.len(), 2);
        while let Ok(attempt) = received.try_recv() {
            assert_eq!(
                (&attempt.first_line, &attempt.body),
                (&expected.first_line, &expected.body)
            );
            for name in [MARKER, RECIPIENT, "host"] {
                assert_eq!(attempt.header(name), expected.header(name), "{name}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn at_the_header_limit_the_recipient_is_joined_to_the_marker_as_the_last_release_reads_it() {
    let (address, mut received) = previous_owner(NOT_OWNER, 0).await;
    let (owner, forward) = Group::with_owner(&address).await;
    let joined = format!("https://shop.example/?recipient={}", id_of(owner.handle()).await);
    let request = Message::parse(WITH_ORIGIN).await.original().at_header_limit();
    let _clock = PacedClock::start();
    assert_eq!(request.send_to(&front(forward).await).await.status(), "200");
    let attempt = received.try_recv().unwrap();
    assert_eq!((attempt.header(MARKER), attempt.header(RECIPIENT)), (Some(&*joined), None));
}

/// Serves `forward` as if each connection came from `peer`, and returns the server's address. The
/// handler answers with the address that it sees.
async fn connected_to(peer: &str, forward: ForwardLayer) -> String {
    let (listener, address) = listen().await;
    let show = async |client: ConnectInfo<SocketAddr>| client.to_string();
    let peer = Extension(ConnectInfo(peer.parse::<SocketAddr>().unwrap()));
    serve(listener, Router::new().fallback(show).layer(forward).layer(peer));
    address
}

#[tokio::test(start_paused = true)]
async fn a_request_of_the_last_release_gets_the_address_of_its_client() {
    let owner = Group::new().owner("a:1").await;
    let request = Message::parse(WITH_CLIENT).await.with(RECIPIENT, &id_of(owner.handle()).await);
    let _clock = PacedClock::start();
    let receiver = connected_to("10.0.0.2:7", layer(&owner)).await;
    assert_eq!(request.send_to(&receiver).await.body, "192.0.2.1:50000");
}

/// With `0.0.0.0`, code that trusts only private proxies would ignore the ingress's header.
#[tokio::test(start_paused = true)]
async fn a_request_of_the_last_release_that_names_no_client_keeps_the_address_of_its_sender() {
    let owner = Group::new().owner("a:1").await;
    let id = id_of(owner.handle()).await;
    let _clock = PacedClock::start();
    let receiver = connected_to("10.0.0.2:7", layer(&owner)).await;
    for (sample, origin) in [(REQUEST, ""), (WITH_ORIGIN, "https://shop.example")] {
        let request = Message::parse(sample).await.with(RECIPIENT, &id);
        let joined = format!("{origin}/?recipient={id}");
        for request in [request.clone(), request.without(RECIPIENT).with(MARKER, &joined)] {
            assert_eq!(request.send_to(&receiver).await.body, "10.0.0.2:7", "{request:?}");
        }
    }
}

/// The last release passes on a client's copy of any other header, so the address cannot be in one.
/// It parses the marker as a URI, whose path is the address and whose query is a joined recipient.
#[tokio::test(start_paused = true)]
async fn the_clients_address_needs_no_header_and_leaves_the_marker_readable_for_the_last_release() {
    let (address, mut received) = previous_owner(NOT_OWNER, 0).await;
    let (owner, forward) = Group::with_owner(&address).await;
    let id = id_of(owner.handle()).await;
    let _clock = PacedClock::start();
    let sender = connected_to("[fe80::1%2]:7", forward).await;
    for sample in [REQUEST, WITH_ORIGIN] {
        let expected = Message::parse(sample).await.with(RECIPIENT, &id);
        let origin: Uri = expected.header(MARKER).unwrap().parse().unwrap();
        for request in [expected.original(), expected.original().at_header_limit()] {
            assert_eq!(request.send_to(&sender).await.status(), "200");
            let attempt = received.try_recv().unwrap();
            let text = attempt.header(MARKER).unwrap();
            let marker: Uri = text.parse().unwrap();
            assert_eq!(marker.scheme(), origin.scheme());
            assert_eq!(marker.authority(), origin.authority());
            assert_eq!(marker.path().trim_end_matches('/'), "/[fe80::1%2]:7");

            let joined = text.split_once("/?recipient=").map(|(_, recipient)| recipient);
            assert_eq!(attempt.header(RECIPIENT).or(joined), Some(&*id));
            assert_eq!(attempt.without(MARKER).without(RECIPIENT).headers, request.headers);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_gives_up_reports_the_reason_that_the_last_release_gave() {
    for (refusal, reason) in [
        (NOT_OWNER, Miss::Misdirected),
        (NOT_SERVED, Miss::NotServed),
        (OTHER_WORKER, Miss::OtherWorker),
    ] {
        let (address, _) = previous_owner(refusal, usize::MAX).await;
        let (_owner, forward) = Group::with_owner(&address).await;
        let _clock = PacedClock::with_speedup(2);
        let sender = front(forward.with_timeout(Duration::from_millis(900))).await;
        let send = async || Message::parse(REQUEST).await.original().send_to(&sender).await;
        let mut response = send().await;
        // An attempt that happens to be in flight at the deadline rightly gives 504.
        for _ in 0..5 {
            if response.status() == "504" {
                response = send().await;
            }
        }
        assert_eq!(response.status(), "503", "{response:?}");
        assert!(response.body.contains(&reason.to_string()), "{response:?}");
    }
}
