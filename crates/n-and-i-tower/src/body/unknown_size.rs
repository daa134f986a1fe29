//! Hides a body's size, so that a server or client does not derive a `Content-Length` from it.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use tower::BoxError;

use super::{Body, NextFrame};

impl Body {
    /// Returns the same body without a size hint.
    pub(crate) fn with_unknown_size(self) -> Self {
        Self::new(UnknownSize(self))
    }
}

struct UnknownSize(Body);

impl http_body::Body for UnknownSize {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        Pin::new(&mut self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}
