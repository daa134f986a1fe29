//! Reads the rest of an HTTP/1 upload that nobody wants, so that its sender gets the response.
//!
//! A server closes the connection if a request's body is dropped before its end. With unread data,
//! that is a reset. The sender's next write then fails, and many clients give up without reading
//! the response, such as a 401 or 413. HTTP/2 resets only the stream, after the response.

use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::Version;
use http_body::{Body as _, SizeHint};
use http_body_util::BodyExt;
use tokio::runtime::Handle;
use tokio::task::coop;
use tower::BoxError;

use super::{Body, NextFrame};

/// How long the rest is read. The response is sent meanwhile.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

impl Body {
    /// Returns the same body of a request of this version, which is drained if it is dropped early.
    pub(crate) fn drained_on_drop(self, version: Version) -> Self {
        if version >= Version::HTTP_2 || self.is_end_stream() {
            return self;
        }
        Self::new(Drained { body: self, has_ended: false })
    }
}

struct Drained {
    body: Body,
    has_ended: bool,
}

impl Drop for Drained {
    fn drop(&mut self) {
        if self.has_ended || self.body.is_end_stream() {
            return;
        }
        // A handler may have moved the body to a thread without a runtime.
        let Ok(runtime) = Handle::try_current() else { return };
        let mut body = take(&mut self.body);
        let drain = async move {
            while let Some(Ok(_)) = body.frame().await {
                // A body that is always ready must not keep the timeout from running.
                coop::consume_budget().await;
            }
        };
        runtime.spawn(async move { tokio::time::timeout(DRAIN_TIMEOUT, drain).await });
    }
}

impl http_body::Body for Drained {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.has_ended = !matches!(next, Some(Ok(_)));
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
