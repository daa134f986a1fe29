//! A request body that arrives piece by piece, from a caller or over a connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_util::StreamExt;
use http_body::{Body, Frame, SizeHint};

/// The receiving end. It fails if the [`Uploader`] is dropped before it has finished.
pub(super) struct Upload {
    /// `None` marks the end.
    pieces: UnboundedReceiver<Option<Bytes>>,
    /// How many bytes are missing, if the length was declared.
    remaining: Option<u64>,
    has_ended: bool,
}

/// The sending end. Like a socket's buffer, it accepts data that nobody will read.
pub(super) struct Uploader(UnboundedSender<Option<Bytes>>);

pub(super) fn upload(length: Option<u64>) -> (Uploader, Upload) {
    let (sender, pieces) = unbounded();
    (Uploader(sender), Upload { pieces, remaining: length, has_ended: false })
}

impl Uploader {
    pub(super) fn send(&self, piece: Bytes) {
        self.0.unbounded_send(Some(piece)).ok();
    }

    pub(super) fn finish(self) {
        self.0.unbounded_send(None).ok();
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        Poll::Ready(match ready!(self.pieces.poll_next_unpin(cx)) {
            Some(Some(piece)) => {
                self.remaining = self.remaining.map(|remaining| remaining - piece.len() as u64);
                Some(Ok(Frame::data(piece)))
            }
            Some(None) => {
                self.has_ended = true;
                None
            }
            None => Some(Err(io::ErrorKind::UnexpectedEof.into())),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended || self.remaining == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
