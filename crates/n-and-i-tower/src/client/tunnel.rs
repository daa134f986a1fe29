//! Reads and writes the HTTP/2 stream of an accepted `CONNECT`, such as a WebSocket's.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream};
use http::Extensions;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::exchange::poll_window;
use super::lanes::{Lane, Reservation};
use crate::mutex::lock;

/// The stream of an accepted `CONNECT`, as a byte stream. Dropping it resets the stream, unless
/// both directions have ended.
pub(crate) struct Tunnel {
    outgoing: SendStream<Bytes>,
    incoming: RecvStream,
    /// The part of the last received frame that has not been read yet.
    unread: Bytes,
    _place: (Arc<Lane>, Arc<Reservation>),
}

/// Wraps a tunnel so that it can be stored in a response's extensions, which require `Clone`.
#[derive(Clone)]
struct Attached(Arc<Mutex<Option<Tunnel>>>);

impl Tunnel {
    pub(super) fn new(
        outgoing: SendStream<Bytes>,
        incoming: RecvStream,
        lane: Arc<Lane>,
        reservation: Arc<Reservation>,
    ) -> Self {
        Self { outgoing, incoming, unread: Bytes::new(), _place: (lane, reservation) }
    }

    pub(super) fn attach(self, response: &mut Extensions) {
        response.insert(Attached(Arc::new(Mutex::new(Some(self)))));
    }

    /// Removes the tunnel from a response of the built-in client, if it has one.
    pub(crate) fn take(response: &mut Extensions) -> Option<Self> {
        let attached = response.remove::<Attached>()?;
        lock(&attached.0).take()
    }
}

impl AsyncRead for Tunnel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.incoming.poll_data(cx)) {
                Some(Ok(data)) => self.unread = data,
                Some(Err(error)) if !is_close(&error) => {
                    return Poll::Ready(Err(io::Error::other(error)));
                }
                _ => return Poll::Ready(Ok(())),
            }
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(self.incoming.flow_control().release_capacity(length).map_err(io::Error::other))
    }
}

/// Returns whether the error only means that the owner has dropped its end of the tunnel. That is
/// treated as an end of file, so that the data which the owner sent earlier is still delivered.
fn is_close(error: &h2::Error) -> bool {
    matches!(error.reason(), Some(Reason::NO_ERROR | Reason::CANCEL))
}

impl AsyncWrite for Tunnel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(poll_window(&mut self.outgoing, cx)).map_err(io::Error::other)?;
        self.outgoing.send_data(Bytes::copy_from_slice(data), false).map_err(io::Error::other)?;
        Poll::Ready(Ok(data.len()))
    }

    /// There is nothing to flush, because the connection's task writes queued data on its own.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Ignore the error. It only occurs if the stream is gone, and the read side reports that
        // after it has delivered the owner's last data.
        self.outgoing.send_data(Bytes::new(), true).ok();
        Poll::Ready(Ok(()))
    }
}
