//! Requests near a limit of HTTP, which must work through the layer as they do without it.

use std::convert::Infallible;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::extract::{Path, Request};
use axum::routing::any;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, HeaderName, Method, Response, StatusCode, Version};
use http_body::Frame;
use http_body_util::{BodyExt, Channel, StreamBody};
use n_and_i::Shard;
use n_and_i_tower::Body;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::bodies::{End, Script, receive};
use crate::clock::PacedClock;
use crate::group::{Group, layer, status_and_text};
use crate::servers::{front, in_front_of, listen};
use crate::transport::{Call, PATIENCE, http2, read, send, serve, sized, streams};

/// The owner answers one request, declines the next with GOAWAY, and closes the connection.
#[tokio::test(start_paused = true)]
async fn a_response_and_a_goaway_are_still_read_after_a_write_to_the_owner_fails() {
    const HEADERS: u8 = 1;
    const SETTINGS_AND_ACK: [u8; 18] = [0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0];
    const NO_CONTENT: [u8; 10] = [0, 0, 1, HEADERS, 5, 0, 0, 0, 1, 0x89];
    const GOAWAY_AFTER_FIRST: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();

    let first = send(&forward, http2(Method::POST, "/", Body::default()));
    let second = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        serve(listener, streams());
        stream.read_exact(&mut [0; 24]).await.unwrap();
        stream.write_all(&SETTINGS_AND_ACK).await.unwrap();
        let mut header = [0; 9];
        while header[3] != HEADERS {
            stream.read_exact(&mut header).await.unwrap();
            let length = u16::from_be_bytes([header[1], header[2]]);
            stream.read_exact(&mut vec![0; length.into()]).await.unwrap();
        }
        // Tokio gets no turn to notice any of this, so the client writes before it reads.
        let mut stream = stream.into_std().unwrap();
        let socket = socket2::SockRef::from(&stream);
        socket.set_tcp_nodelay(true).unwrap();
        socket.set_linger(Some(Duration::ZERO)).unwrap();
        stream.write_all(&[&NO_CONTENT[..], &GOAWAY_AFTER_FIRST].concat()).unwrap();
        drop(stream);
        send(&forward, http2(Method::POST, "/", sized(3))).await
    };
    let (first, second) = tokio::join!(first, second);
    assert_eq!(first.status(), StatusCode::NO_CONTENT);
    assert_eq!(status_and_text(second).await, (StatusCode::OK, "\x07".repeat(3)));
}

#[tokio::test(start_paused = true)]
async fn large_headers_and_trailers_are_forwarded_and_break_no_other_stream() {
    const DETAILS: HeaderName = HeaderName::from_static("grpc-status-details-bin");
    let details = async |Path(length): Path<usize>| {
        let headers = HeaderMap::from_iter([(DETAILS, "A".repeat(length).parse().unwrap())]);
        let trailers = Ok::<_, Infallible>(Frame::<Bytes>::trailers(headers.clone()));
        (headers, Response::new(StreamBody::new(stream::iter([trailers]))))
    };
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    let connections = serve(listener, streams().route("/details/{length}", any(details)));
    let mut neighbour = Call::open(&forward, "/").await;
    // 13 KB of details take 18 KB in Base64.
    for length in [18_000, 70_000, 300_000] {
        let request = http2(Method::GET, &format!("/details/{length}"), Body::default());
        let response = send(&forward, request).await;
        assert_eq!(response.status(), StatusCode::OK, "{length} bytes");
        assert_eq!(response.headers()[DETAILS].len(), length);
        let body = response.into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()[DETAILS].len(), length);
        neighbour.echo(3).await;
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn only_one_http2_window_is_buffered_for_a_caller_that_stops_reading() {
    const EVENT: &[u8] = &[b'.'; 128];
    let produced = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&produced);
    let events = async move || {
        axum::body::Body::from_stream(stream::repeat(EVENT).map(move |event| {
            counter.fetch_add(1, Ordering::SeqCst);
            Ok::<_, Infallible>(event)
        }))
    };
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    serve(listener, Router::new().fallback(events));

    let mut body = send(&forward, http2(Method::GET, "/", Body::default())).await.into_body();
    let mut buffered = 0;
    while buffered == 0 || buffered < produced.load(Ordering::SeqCst) {
        buffered = produced.load(Ordering::SeqCst);
        // The window holds 6,144 of them.
        assert!(buffered < 6_500, "{buffered} events are buffered");
        sleep(Duration::from_millis(200)).await;
    }
    read(&mut body, (buffered + 1_000) * EVENT.len()).await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_goes_on_after_a_complete_response() {
    let (lengths, mut received) = mpsc::unbounded_channel();
    let accept = async move |request: Request| {
        let answer = Script::new(&[b"later"], End::Complete);
        let answer = if request.uri().path() == "/sized" { answer.with_length(5) } else { answer };
        tokio::spawn(async move {
            lengths.send(request.into_body().collect().await.unwrap().to_bytes().len()).unwrap();
        });
        Response::new(answer)
    };
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    serve(listener, Router::new().fallback(accept));

    for version in [Version::HTTP_11, Version::HTTP_2] {
        for path in ["/sized", "/streamed"] {
            let (mut upload, body) = Channel::<Bytes>::new(1);
            let mut request = http2(Method::PUT, path, Body::new(body));
            *request.version_mut() = version;
            let response = send(&forward, request).await;
            assert_eq!(receive(response.into_body()).await, (b"later".into(), End::Complete));
            upload.send_data(vec![7; 3_000_000].into()).await.unwrap();
            drop(upload);
            assert_eq!(timeout(PATIENCE, received.recv()).await.unwrap(), Some(3_000_000));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_without_a_length_is_complete_after_a_close_but_not_after_a_reset() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    for expected in [End::Complete, End::Error] {
        let (mut upload, body) = Channel::<Bytes>::new(1);
        let answer = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            while stream.read_u8().await.unwrap() != b'!' {}
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\npart").await.unwrap();
            stream
        };
        let request = Request::put("/!").body(Body::new(body)).unwrap();
        let (response, mut stream) = tokio::join!(send(&forward, request), answer);
        let mut body = response.into_body();
        read(&mut body, "part".len()).await;
        if expected == End::Complete {
            stream.shutdown().await.unwrap();
        } else {
            // The socket reports the reset only to the upload's next write, and not to a read.
            socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
            drop(stream);
            upload.send_data("more".into()).await.unwrap();
        }
        assert_eq!(timeout(PATIENCE, receive(body)).await.unwrap().1, expected);
    }
}

/// Sends an HTTP/1.1 request with `count` headers, and returns the whole response.
async fn with_headers(address: &str, target: &str, count: usize) -> String {
    let filler: Vec<_> = (1..count).map(|number| format!("x-{number}: 1\r\n")).collect();
    let request = format!("GET {target} HTTP/1.1\r\nhost: a\r\n{}\r\n", filler.concat());
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(timeout(PATIENCE, stream.read_u8()).await.unwrap().unwrap());
    }
    String::from_utf8(response).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_request_with_99_headers_and_a_response_with_1000_are_forwarded() {
    let describe = async |_: Extension<Shard<String>>, request: Request| {
        let seen = format!("{} with {}", request.uri(), request.headers().len());
        let mut response = Response::builder().header("seen", seen);
        // The server adds `content-length` and `date`.
        for number in 0..997 {
            response = response.header("set-cookie", number);
        }
        response.body(String::new()).unwrap()
    };
    let address = in_front_of(Router::new().fallback(describe)).await;
    let _clock = PacedClock::start();
    for target in ["/a?b", "http://a/b?c"] {
        for count in [98, 99] {
            let response = with_headers(&address, target, count).await;
            assert!(response.contains(&format!("seen: {target} with {count}\r\n")), "{response}");
            assert_eq!(response.matches("set-cookie").count(), 997);
        }
        assert!(with_headers(&address, target, 100).await.starts_with("HTTP/1.1 431"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stranger_at_the_owners_address_refuses_even_a_request_with_99_headers() {
    let (listener, address) = listen().await;
    let (_owner, forward) = Group::with_owner(&address).await;
    let (stranger, _) = Group::with_owner(&address).await;
    let _clock = PacedClock::start();
    serve(listener, streams().layer(layer(&stranger)));
    let address = front(forward.with_timeout(Duration::from_millis(500))).await;
    let response = with_headers(&address, "/", 99).await;
    // The timeout can also fall into an attempt, which gives 504.
    assert!(matches!(&response[9..12], "503" | "504"), "{response}");
}
