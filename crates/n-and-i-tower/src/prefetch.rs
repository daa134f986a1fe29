//! Reads an HTTP/2 upload while its request waits for an owner.
//!
//! h2, on which hyper's and tonic's servers are built, closes a connection that holds about 2,000
//! small unread frames. That fails all calls on the connection, including those for healthy keys.
//! Many waiting unary calls can reach that limit, or a single busy stream. So the layer moves
//! the frames into a buffer of its own.
//!
//! Unlike [`read_ahead`](crate::read_ahead), this never delays a request. It stops as soon as the
//! handler or the client reads the body, so that their backpressure reaches the caller.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http_body::{Body as _, Frame, SizeHint};
use tower::BoxError;

use crate::body::{Body, NextFrame};
use crate::budget::{Budget, Reservation};
use crate::marker::Sender;
use crate::mutex::lock;

/// Reading stops once this many bytes of one body are buffered.
const MAX_BUFFERED: usize = 1 << 20;
/// The buffer is passed on in frames of at most this size. A frame counts against the replay limit
/// as a whole, even if the owner refuses the request after its first bytes.
const MAX_FRAME: usize = 16 << 10;

/// Fills the buffer of one body. The default does nothing.
#[derive(Default)]
pub(crate) struct Prefetch(Option<Arc<Mutex<Shared>>>);

struct Shared {
    source: Body,
    /// Frames are copied, because a tiny one can keep a large buffer of the server alive.
    data: BytesMut,
    /// The trailers or the error that followed `data`.
    last: NextFrame,
    has_ended: bool,
    /// Whether the handler or the client is reading. The source wakes only the task that has polled
    /// it last, so filling the buffer meanwhile would take the reader's wake-up away.
    has_reader: bool,
    limit: usize,
    reservation: Reservation,
}

impl Prefetch {
    /// Returns a body with the same content, and the means to fill its buffer.
    pub(crate) fn attach(source: Body, sender: Sender, budget: &Arc<Budget>) -> (Body, Self) {
        // An owner that stops while it loads refuses the request. What it has read by then, and the
        // 576 KiB in the stream's window, must fit into the 1 MiB that the sender can replay.
        let limit = if sender == Sender::Replica { MAX_BUFFERED / 4 } else { MAX_BUFFERED };
        let shared = Arc::new(Mutex::new(Shared {
            source,
            data: BytesMut::new(),
            last: None,
            has_ended: false,
            has_reader: false,
            limit,
            reservation: budget.reservation(),
        }));
        (Body::new(Prefetched(Arc::clone(&shared))), Self(Some(shared)))
    }

    /// Returns the output of `routing`, and fills the buffer while that is pending.
    pub(crate) async fn during<F: Future>(&self, mut routing: Pin<&mut F>) -> F::Output {
        poll_fn(|cx| {
            let output = routing.as_mut().poll(cx);
            if output.is_pending()
                && let Some(shared) = &self.0
            {
                lock(shared).fill(cx);
            }
            output
        })
        .await
    }

    /// Goes on filling the buffer after a failed attempt, whose reader must have been stopped.
    pub(crate) fn resume(&self) {
        if let Some(shared) = &self.0 {
            lock(shared).has_reader = false;
        }
    }
}

impl Shared {
    /// Reads the frames that have arrived, as far as there is room.
    fn fill(&mut self, cx: &mut Context<'_>) {
        while !self.has_reader && !self.has_ended && self.has_room() {
            let Poll::Ready(next) = Pin::new(&mut self.source).poll_frame(cx) else { return };
            if let Some(Ok(frame)) = &next
                && let Some(data) = frame.data_ref()
            {
                self.data.extend_from_slice(data);
            } else {
                self.last = next;
                self.has_ended = true;
            }
        }
    }

    /// An empty buffer always has room for one frame. So a few large uploads that have used the
    /// budget up do not keep the messages of small unary calls from being read.
    fn has_room(&mut self) -> bool {
        // Reserve first, so that the frame which has filled the buffer counts too.
        self.reservation.grow_to(self.data.capacity()) && self.data.len() < self.limit
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        self.has_reader = true;
        if !self.data.is_empty() {
            let part = self.data.split_to(self.data.len().min(MAX_FRAME));
            if self.data.is_empty() {
                // An emptied buffer would keep its allocation for as long as the stream lasts.
                self.data = BytesMut::new();
                self.reservation.release();
            }
            return Poll::Ready(Some(Ok(Frame::data(part.freeze()))));
        }
        if self.has_ended {
            return Poll::Ready(self.last.take());
        }
        Pin::new(&mut self.source).poll_frame(cx)
    }
}

/// What is in the buffer, followed by the rest of the source.
struct Prefetched(Arc<Mutex<Shared>>);

impl http_body::Body for Prefetched {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        lock(&self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        let shared = lock(&self.0);
        let is_buffer_empty = shared.data.is_empty() && shared.last.is_none();
        is_buffer_empty && (shared.has_ended || shared.source.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let shared = lock(&self.0);
        let unread = shared.source.size_hint().exact();
        let length = unread.and_then(|unread| unread.checked_add(shared.data.len() as u64));
        length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
