//! A gRPC service and its client, whose messages are plain text.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::uri::PathAndQuery;
use n_and_i_tokio::routing::Permit;
use n_and_i_tokio::state::Shard;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::BoxFuture;
use tonic::server::NamedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone, Copy)]
struct Text;

impl Codec for Text {
    type Encode = String;
    type Decode = String;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Text {
    type Item = String;
    type Error = Status;

    fn encode(&mut self, text: String, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(text.as_bytes());
        Ok(())
    }
}

impl Decoder for Text {
    type Item = String;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<String>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        Ok(Some(String::from_utf8(bytes.into()).unwrap()))
    }
}

/// The service. It counts the calls that have begun to run.
#[derive(Clone, Default)]
pub(crate) struct Rooms {
    runs: Arc<AtomicUsize>,
}

impl Rooms {
    pub(crate) fn runs(&self) -> usize {
        self.runs.load(Ordering::SeqCst)
    }
}

impl NamedService for Rooms {
    const NAME: &'static str = "test.Rooms";
}

impl tower::Service<http::Request<Body>> for Rooms {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.runs.fetch_add(1, Ordering::SeqCst);
        let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
        let handler = tower::service_fn(move |call| handle(method.clone(), call));
        Box::pin(
            async move { Ok(tonic::server::Grpc::new(Text).streaming(handler, request).await) },
        )
    }
}

type Answers = BoxStream<'static, Result<String, Status>>;

async fn handle(
    method: String,
    call: Request<Streaming<String>>,
) -> Result<Response<Answers>, Status> {
    let (metadata, extensions, messages) = call.into_parts();
    let has_permit = extensions.get::<Arc<Permit>>().is_some();
    assert!(has_permit || extensions.get::<Shard<()>>().is_some(), "a call runs only on the owner");
    let answer = match method.as_str() {
        "Echo" => return Ok(Response::new(messages.boxed())),
        "Join" => messages.try_collect().await?,
        "Timeout" => metadata.get("grpc-timeout").unwrap().to_str().unwrap().to_owned(),
        "Host" => metadata.get("host").unwrap().to_str().unwrap().to_owned(),
        "Length" => {
            metadata.get("content-length").map_or("", |length| length.to_str().unwrap()).to_owned()
        }
        "Hang" => {
            let _: String = messages.try_collect().await?;
            pending().await
        }
        _ => return Err(Status::not_found("no such room")),
    };
    Ok(Response::new(stream::iter([Ok(answer)]).boxed()))
}

/// Calls a method on a new connection, and returns once the response has begun.
pub(crate) async fn call(
    address: &str,
    method: &str,
    timeout: Option<Duration>,
    messages: impl Stream<Item = String> + Send + 'static,
) -> Result<Streaming<String>, Status> {
    call_on(connect(address).await, method, timeout, messages).await
}

pub(crate) async fn connect(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// Calls a method on an open connection, and returns once the response has begun.
pub(crate) async fn call_on(
    connection: Channel,
    method: &str,
    timeout: Option<Duration>,
    messages: impl Stream<Item = String> + Send + 'static,
) -> Result<Streaming<String>, Status> {
    let mut client = tonic::client::Grpc::new(connection);
    client.ready().await.unwrap();
    let mut request = Request::new(messages);
    if let Some(timeout) = timeout {
        request.set_timeout(timeout);
    }
    let path = PathAndQuery::try_from(format!("/{}/{method}", Rooms::NAME)).unwrap();
    Ok(client.streaming(request, path, Text).await?.into_inner())
}

/// Calls a method with one message, and returns its answer.
pub(crate) async fn unary(
    address: &str,
    method: &str,
    timeout: Option<Duration>,
) -> Result<String, Status> {
    call(address, method, timeout, stream::iter(["hello".to_owned()])).await?.try_collect().await
}

/// An open call of `Echo`.
pub(crate) struct Chat {
    sender: tokio::sync::mpsc::UnboundedSender<String>,
    answers: Streaming<String>,
}

impl Chat {
    pub(crate) async fn open(address: &str) -> Self {
        Self::open_on(connect(address).await).await
    }

    pub(crate) async fn open_on(connection: Channel) -> Self {
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let messages = stream::poll_fn(move |cx| receiver.poll_recv(cx));
        let mut chat =
            Self { sender, answers: call_on(connection, "Echo", None, messages).await.unwrap() };
        chat.assert_works().await;
        chat
    }

    pub(crate) fn send(&self, text: String) {
        self.sender.send(text).unwrap();
    }

    pub(crate) async fn assert_works(&mut self) {
        self.send("hello".to_owned());
        assert_eq!(self.answers.message().await.unwrap().unwrap(), "hello");
    }

    pub(crate) async fn failure(mut self) -> Status {
        self.answers.message().await.unwrap_err()
    }
}
