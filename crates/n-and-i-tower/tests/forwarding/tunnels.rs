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
        StatusCode::OK.into_response()
    })
}

async fn assert_mirrored(mut tunnel: impl AsyncRead + AsyncWrite + Unpin) {
    let data: Vec<u8> = (0..251).cycle().take(2_000_000).collect();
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
    tokio::spawn(async move { unread.write_all(&vec![7; 10_000_000]).await });
    sleep(Duration::from_millis(200)).await;
    assert_mirrored(mirrored).await;
    let refusal = status_and_text(connect("/closed").await).await;
    assert_eq!(refusal, (StatusCode::FORBIDDEN, "closed".to_owned()));

    let mut stream = TcpStream::connect(&address).await.unwrap();
    stream.write_all(b"CONNECT example.test:1 HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 200"), "{}", head.escape_ascii());
    assert_mirrored(stream).await;
}
