//! Reads and discards the rest of an unwanted HTTP/1 upload, so that its sender gets the response.
//!
//! If a request's body is dropped before its end, the server closes the connection. Closing a
//! socket that has unread data resets the connection. The sender's next write then fails, and many
//! clients give up without reading the response, such as a 401 or 413.
//!
//! HTTP/2 does not have this problem. It resets only the stream, and does so after the response.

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

/// How long to keep reading the rest of the body. This does not delay the response.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

impl Body {
    /// Wraps a request body so that it is drained if it is dropped before its end. `version` is the
    /// request's HTTP version. HTTP/2 bodies are returned unchanged.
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
                // Yield from time to time. Otherwise, a body that is always ready would keep the
                // timeout from firing.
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
