//! Reads an HTTP/2 upload while its request waits for an owner.
//!
//! h2, on which hyper's and tonic's servers are built, closes a connection that holds about 2,000
//! small unread frames. That fails all calls on the connection, including those for healthy keys.
//! Many waiting unary calls can reach that limit, or a single busy stream. So the layer moves
//! the frames into a buffer of its own.
//!
//! Unlike [`read_ahead`](crate::read_ahead), prefetching never delays a request. It stops as soon
//! as the handler or the forwarding client starts to read the body, so that their backpressure
//! reaches the caller.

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
/// The buffered data is passed on in frames of at most this size. Frames are kept small because a
/// whole frame counts against the replay limit, even if the owner refuses the request after the
/// first few bytes.
const MAX_FRAME: usize = 16 << 10;

/// A handle for filling the buffer of one body. The default value has no body, and does nothing.
#[derive(Default)]
pub(crate) struct Prefetch(Option<Arc<Mutex<Shared>>>);

struct Shared {
    source: Body,
    /// The prefetched data. Frames are copied into it, because holding on to even a tiny frame can
    /// keep one of the server's large read buffers alive.
    data: BytesMut,
    /// The trailers or the error that followed `data`.
    last: NextFrame,
    has_ended: bool,
    /// Whether the handler or the forwarding client is reading the body. Prefetching must pause
    /// while this is set: the source wakes only the task that polled it last, so polling it here
    /// would make the reader miss its wake-up.
    has_reader: bool,
    limit: usize,
    reservation: Reservation,
}

impl Prefetch {
    /// Wraps `source` in a body with the same content. Also returns the handle that fills that
    /// body's buffer.
    pub(crate) fn attach(source: Body, sender: Sender, budget: &Arc<Budget>) -> (Body, Self) {
        // Buffer less of a forwarded request. If this owner stops while it is still loading its
        // state, it refuses the request, and the sender has to replay the body. So what was
        // buffered here, plus the 576 KiB in the stream's window, must fit into the sender's
        // default replay limit of 1 MiB.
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

    /// Resumes prefetching after a failed attempt. That attempt must no longer be reading the body.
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

    /// Returns whether another frame may be read. An empty buffer always has room for one frame.
    /// That way, the messages of small unary calls are still read after a few large uploads have
    /// used up the budget.
    fn has_room(&mut self) -> bool {
        // Update the reservation before checking the limit, so that the frame that filled the
        // buffer also counts against the budget.
        self.reservation.grow_to(self.data.capacity()) && self.data.len() < self.limit
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        self.has_reader = true;
        if !self.data.is_empty() {
            let part = self.data.split_to(self.data.len().min(MAX_FRAME));
            if self.data.is_empty() {
                // Free the buffer, which would otherwise keep its allocation until the stream ends.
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

/// A body that yields the buffered data first, and then the rest of the source.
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
