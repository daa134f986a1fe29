//! A scripted body, and a reader that treats a body as hyper does.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use n_and_i_tower::Body;

/// How a body goes on after its data.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum End {
    Complete,
    Trailers(HeaderMap),
    Error,
    Stall,
}

impl End {
    pub(crate) fn grpc_status(code: u16) -> Self {
        Self::Trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), code.into())]))
    }
}

/// A body that, like hyper's, reports its end as soon as its last frame has been read.
pub(crate) struct Script {
    chunks: VecDeque<Bytes>,
    end: End,
    remaining: Option<u64>,
}

impl Script {
    pub(crate) fn new(chunks: &[&[u8]], end: End) -> Self {
        let chunks = chunks.iter().copied().map(Bytes::copy_from_slice).collect();
        Self { chunks, end, remaining: None }
    }

    /// Announces a length, as `Content-Length` does.
    pub(crate) fn with_length(self, length: u64) -> Self {
        Self { remaining: Some(length), ..self }
    }
}

impl http_body::Body for Script {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let Some(chunk) = self.chunks.pop_front() {
            self.remaining = self.remaining.map(|remaining| remaining - chunk.len() as u64);
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        match self.end.clone() {
            End::Complete => Poll::Ready(None),
            End::Trailers(trailers) => {
                self.end = End::Complete;
                Poll::Ready(Some(Ok(Frame::trailers(trailers))))
            }
            End::Error => Poll::Ready(Some(Err(io::ErrorKind::ConnectionReset.into()))),
            End::Stall => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_empty() && self.end == End::Complete
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Returns the data and the end of `body`, without a `grpc-message`, whose wording may change.
///
/// Like hyper, and unlike `collect`, this stops reading once the body says that it has ended.
pub(crate) async fn receive(mut body: Body) -> (Vec<u8>, End) {
    let mut data = Vec::new();
    while !body.is_end_stream() {
        match body.frame().await.map(|next| next.map(Frame::into_data)) {
            Some(Ok(Ok(chunk))) => data.extend(chunk),
            Some(Ok(Err(frame))) => {
                let mut trailers = frame.into_trailers().unwrap();
                trailers.remove("grpc-message");
                return (data, End::Trailers(trailers));
            }
            Some(Err(_)) => return (data, End::Error),
            None => break,
        }
    }
    (data, End::Complete)
}
