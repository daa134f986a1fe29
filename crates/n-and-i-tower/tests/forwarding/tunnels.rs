//! What a `CONNECT` carries, as a WebSocket over HTTP/2 uses it.

use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::response::IntoResponse;
use http::StatusCode;
use hyper::ext::Protocol;
use hyper_util::rt::TokioIo;
use n_and_i_tower::Body;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::clock::PacedClock;
use crate::group::status_and_text;
use crate::protocols::http2_to;
use crate::servers::in_front_of;
use crate::transport::PATIENCE;

/// Refuses `/closed`, and never reads `/unread`. It reads any other tunnel to its end, and only
/// then sends it all back.
fn mirror() -> Router {
    Router::new().fallback(async |mut request: Request| {
        if request.uri().path() == "/closed" {
            return (StatusCode::FORBIDDEN, "closed").into_response();
        }
        let target = request.uri().to_string();
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let mut tunnel = TokioIo::new(upgrade.await.unwrap());
            if request.uri().path() == "/unread" {
                std::future::pending::<()>().await;
            }
            let mut data = Vec::new();
            tunnel.read_to_end(&mut data).await.unwrap();
            tunnel.write_all(&data).await.unwrap();
            tunnel.shutdown().await.unwrap();
        });
        [("target", target)].into_response()
    })
}

async fn assert_mirrored(mut tunnel: impl AsyncRead + AsyncWrite + Unpin) {
    let mut data: Vec<u8> = (0..251).cycle().take(1_000_000).collect();
    // These bytes look like the HTTP/2 setting that the client rewrites in a server's first frame.
    data.extend([0, 4, 4, 4, 4].repeat(200_000));
    let mut mirrored = Vec::new();
    let exchange = async {
        tunnel.write_all(&data).await.unwrap();
        tunnel.shutdown().await.unwrap();
        tunnel.read_to_end(&mut mirrored).await.unwrap();
    };
    timeout(PATIENCE, exchange).await.expect("the tunnel is blocked");
    assert!(mirrored == data, "{} bytes came back", mirrored.len());
}

#[tokio::test(start_paused = true)]
async fn a_tunnel_carries_megabytes_and_stays_open_after_one_direction_has_ended() {
    let address = in_front_of(mirror()).await;
    let _clock = PacedClock::start();
    let connect = async |path| {
        let request = Request::connect(format!("http://{address}{path}"));
        let request = request.extension(Protocol::from_static("websocket")).body(Body::default());
        http2_to(&address).await.send_request(request.unwrap()).await.unwrap()
    };
    let open = async |path| TokioIo::new(hyper::upgrade::on(connect(path).await).await.unwrap());
    let (mut unread, mirrored) = (open("/unread").await, open("/").await);
    // A tunnel that nobody reads must not block the other one.
    let writer = tokio::spawn(async move {
        for _ in 0..256 {
            unread.write_all(&[7; 1 << 14]).await.unwrap();
        }
    });
    sleep(Duration::from_millis(200)).await;
    assert_mirrored(mirrored).await;
    assert!(!writer.is_finished(), "the owner's backpressure must reach the caller");
    let refusal = status_and_text(connect("/closed").await).await;
    assert_eq!(refusal, (StatusCode::FORBIDDEN, "closed".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn an_http1_tunnel_keeps_its_target_and_may_have_98_headers() {
    let address = in_front_of(mirror()).await;
    let _clock = PacedClock::start();
    let connect = async |headers| {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        let request =
            format!("CONNECT example.test:1 HTTP/1.1\r\n{}\r\n", "a: b\r\n".repeat(headers));
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        (head, stream)
    };
    let (head, tunnel) = connect(98).await;
    assert!(head.contains("target: example.test:1\r\n"), "{head}");
    assert_mirrored(tunnel).await;
    let (head, _) = connect(99).await;
    assert!(head.starts_with("HTTP/1.1 431"), "{head}");
}
