//! Reads a small request body before the request takes its guard.
//!
//! A partition's hand-off waits for the requests that hold a guard on it, for up to the drain
//! timeout. If the handler read the body while it holds the guard, one client with a stalled upload
//! would make the requests for all keys of that partition wait.
//!
//! Only a body of known length is read ahead. Any other body may be a stream, as in gRPC, where the
//! client may wait for a response before it sends more.
//!
//! Reading the body also answers `Expect: 100-continue`. So the handler can no longer reject the
//! request before the client uploads the body, but that matters little for a small body.

use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::request::Parts;
use http::{HeaderMap, Method};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;

use crate::body::{Body, NextFrame};
use crate::budget::Budget;
use crate::error::ForwardError;

/// The length of the longest body that is read ahead.
const MAX_LENGTH: u64 = 64 << 10;
/// The limit on the total size of all partly received bodies, including those that
/// [`prefetch`](crate::prefetch) buffers. Once it is reached, bodies are streamed instead.
pub(crate) const MAX_TOTAL: usize = 64 << 20;

/// Returns whether the body should be read before the guard is taken.
pub(crate) fn applies(head: &Parts, body: &Body) -> bool {
    // The data after a `CONNECT` is the tunnel, so do not read it. An `Upgrade` request needs no
    // such exception, because its body is an ordinary body.
    if body.is_end_stream() || head.method == Method::CONNECT {
        return false;
    }
    body.size_hint().exact().is_some_and(|length| length <= MAX_LENGTH)
}

/// Reads `body` as far as `budget` allows, and returns a body with the same content.
pub(crate) async fn read(mut body: Body, budget: &Arc<Budget>) -> Result<Body, ForwardError> {
    let mut reservation = budget.reservation();
    // Copy the frames, because holding on to even a tiny frame can keep one of the server's large
    // read buffers alive.
    let mut data = BytesMut::new();
    let mut trailers = None;
    let mut rest = None;
    while let Some(frame) = body.frame().await {
        match frame.map_err(|_| ForwardError::RequestBody)?.into_data() {
            // Most small bodies arrive in one frame, which needs neither a copy nor the budget.
            Ok(whole) if data.is_empty() && body.is_end_stream() => {
                return Ok(Body::new(ReadAhead { data: whole, trailers, rest }));
            }
            Ok(part) => data.extend_from_slice(&part),
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
        if body.is_end_stream() {
            break;
        }
        if data.len() as u64 > MAX_LENGTH || !reservation.grow_to(data.capacity()) {
            rest = Some(body);
            break;
        }
    }
    Ok(Body::new(ReadAhead { data: data.freeze(), trailers, rest }))
}

/// A body that yields the data that was read ahead, and then any unread rest of the original body.
struct ReadAhead {
    data: Bytes,
    trailers: Option<HeaderMap>,
    rest: Option<Body>,
}

impl http_body::Body for ReadAhead {
    type Data = Bytes;
    type Error = tower::BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if !self.data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(take(&mut self.data)))));
        }
        if let Some(trailers) = self.trailers.take() {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        match &mut self.rest {
            Some(rest) => Pin::new(rest).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        let has_rest = self.rest.as_ref().is_some_and(|rest| !rest.is_end_stream());
        self.data.is_empty() && self.trailers.is_none() && !has_rest
    }

    fn size_hint(&self) -> SizeHint {
        let unread = self.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        let length = unread.and_then(|unread| unread.checked_add(self.data.len() as u64));
        length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use http_body_util::Channel;

    use super::*;

    #[tokio::test]
    async fn a_body_over_the_read_ahead_memory_budget_is_streamed_intact() {
        let trailers = HeaderMap::from_iter([(http::header::ETAG, 1.into())]);
        for limit in [0, MAX_TOTAL] {
            let budget = Arc::new(Budget::new(limit));
            let (mut sender, body) = Channel::<Bytes>::new(4);
            sender.send_data("ab".into()).await.unwrap();
            let mut reading = Box::pin(read(Body::new(body), &budget));
            let early = (&mut reading).now_or_never();
            assert_eq!(early.is_some(), limit == 0);

            sender.send_data("cd".into()).await.unwrap();
            sender.send_trailers(trailers.clone()).await.unwrap();
            drop(sender);
            let body = if let Some(body) = early { body } else { reading.await };
            let all = body.unwrap().collect().await.unwrap();
            assert_eq!(all.trailers(), Some(&trailers));
            assert_eq!(all.to_bytes(), "abcd");
            assert!(budget.reservation().grow_to(limit), "the budget is released");
        }
    }
}
