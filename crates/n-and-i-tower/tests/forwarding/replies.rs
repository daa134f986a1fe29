//! What a scripted client can make of a request, with real clients' errors but without a socket.

use std::future::{pending, ready};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use http::{Request, Response, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use n_and_i_tower::{Body, ForwardLayer};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tower::{BoxError, service_fn};

use crate::transport::{Ending, end_first_request};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    Answer,
    /// Answers until this time, and is silent afterwards.
    AnswerUntil(Instant),
    Silence,
    Break,
    /// The refusal of a process that has taken over the owner's address.
    OtherWorker,
    ConnectError(ErrorKind),
    Http2Error(Ending),
}

impl Reply {
    pub(crate) async fn perform(self) -> Result<Response<Body>, BoxError> {
        match self {
            Self::Answer => Ok(Response::default()),
            Self::AnswerUntil(end) if Instant::now() < end => Ok(Response::default()),
            Self::AnswerUntil(_) | Self::Silence => pending().await,
            Self::Break => Err(io::Error::from(ErrorKind::ConnectionReset).into()),
            Self::OtherWorker => {
                let refusal = Response::builder().status(421);
                Ok(refusal.header("n-and-i-forwarded", "other-worker").body(Body::default())?)
            }
            Self::ConnectError(kind) => {
                let fail = move |_| ready(Err::<TokioIo<TcpStream>, _>(io::Error::from(kind)));
                let client =
                    Client::builder(TokioExecutor::new()).build::<_, Body>(service_fn(fail));
                Err(client.get(Uri::from_static("http://a:1")).await.unwrap_err().into())
            }
            Self::Http2Error(ending) => {
                let (near, far) = tokio::io::duplex(1024);
                tokio::spawn(end_first_request(far, ending));
                let (mut sender, connection) = h2::client::handshake(near).await?;
                tokio::spawn(connection);
                let request = Request::get("http://a:1").body(())?;
                Err(sender.send_request(request, true)?.0.await.unwrap_err().into())
            }
        }
    }
}

/// Returns a clone of `layer` whose client gives `reply` to every request, without reading it.
pub(crate) fn replying(layer: &ForwardLayer, reply: Reply) -> ForwardLayer {
    layer.clone().with_client(service_fn(move |_| reply.perform()))
}

/// Like [`replying`], but the client gives `first` to the very first request.
pub(crate) fn replying_after(layer: &ForwardLayer, first: Reply, reply: Reply) -> ForwardLayer {
    let first = Arc::new(Mutex::new(Some(first)));
    let next = move |_| first.lock().unwrap().take().unwrap_or(reply).perform();
    layer.clone().with_client(service_fn(next))
}
