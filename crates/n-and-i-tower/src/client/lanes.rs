//! Decides which HTTP/2 streams share a connection, so that a stalled one does not block the
//! others.
//!
//! The streams of a connection share three things:
//!
//! - The server's limit on streams. A connection never gets more, so no request waits in a queue.
//! - Our window for responses. It is larger than the windows of all streams together.
//! - The server's window for uploads. By hyper's defaults, one unread upload can fill all of it.
//!
//! So uploads are placed by their length. A request without a body fits anywhere. An upload of
//! known length reserves that much of a window. If it is too large for that, or of unknown length,
//! it gets a connection without other uploads.
//!
//! Uploads of unknown length can stay open for hours, as in a WebSocket or a bidirectional call.
//! They share connections with each other once they occupy [`MAX_UNSHARED`]. Those connections are
//! narrow: a stream may fill only 9/16 of the window. So it takes two unread uploads on one
//! connection to delay the uploads of their neighbours, and no new upload joins after the first.

use std::sync::{Arc, Mutex};

use http::{Method, Request};
use http_body::Body as _;

use super::resets::EarlyResets;
use crate::body::Body;
use crate::mutex::lock;

/// The most streams on one connection, whatever the server allows.
pub(super) const MAX_STREAMS: u32 = 100;
/// How many connections to one server get an upload of unknown length before any gets a second.
const MAX_UNSHARED: usize = 32;
/// The window of a new connection (RFC 9113, section 6.9.2).
const INITIAL_WINDOW: i64 = 65_535;

/// What a request will send after its head.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Upload {
    None,
    Sized(u32),
    Open,
}

impl Upload {
    pub(super) fn of(request: &Request<Body>) -> Self {
        if request.method() == Method::CONNECT {
            return Self::Open;
        }
        if request.body().is_end_stream() {
            return Self::None;
        }
        match request.body().size_hint().exact() {
            // Saturating loses nothing: HTTP/2 windows are smaller than `u32::MAX`, so such a body
            // fits none of them either way.
            Some(length) => Self::Sized(length.try_into().unwrap_or(u32::MAX)),
            None => Self::Open,
        }
    }
}

/// What one connection can carry, and what it carries now.
pub(super) struct Capacity {
    load: Mutex<Load>,
    pub(super) early_resets: EarlyResets,
}

#[derive(Clone, Copy)]
struct Load {
    max_streams: u32,
    streams: u32,
    /// How many more bytes of uploads the server accepts.
    window: i64,
    /// The largest `window` so far, which is taken for its size when nothing is unread.
    full_window: i64,
    /// The lengths of the sized uploads that are under way.
    reserved: i64,
    open_uploads: u32,
    is_narrow: bool,
    is_closed: bool,
}

impl Load {
    fn new(is_narrow: bool) -> Self {
        Self {
            max_streams: MAX_STREAMS,
            streams: 0,
            window: INITIAL_WINDOW,
            full_window: INITIAL_WINDOW,
            reserved: 0,
            open_uploads: 0,
            is_narrow,
            is_closed: false,
        }
    }

    /// Returns whether the upload can neither block another one here, nor be blocked.
    fn isolates(&self, upload: Upload) -> bool {
        let can_take_any = self.open_uploads == 0 && self.is_flowing();
        match upload {
            Upload::None => true,
            Upload::Sized(length) => {
                let fits = self.reserved + i64::from(length) <= self.window;
                can_take_any || (fits && self.open_uploads == 0)
            }
            Upload::Open => can_take_any,
        }
    }

    /// Returns whether no sized upload is under way, and the server has read most of what was sent.
    fn is_flowing(&self) -> bool {
        // Servers refill a window only after up to half of it has been read.
        self.reserved == 0 && self.window >= self.full_window / 2
    }

    fn has_room(&self) -> bool {
        !self.is_closed && self.streams < self.max_streams
    }
}

impl Capacity {
    /// Returns the capacity of a connection that is opened for this upload.
    pub(super) fn new(first: Upload) -> Self {
        let load = Mutex::new(Load::new(first == Upload::Open));
        Self { load, early_resets: EarlyResets::default() }
    }

    pub(super) fn is_narrow(&self) -> bool {
        lock(&self.load).is_narrow
    }

    pub(super) fn limit_streams(&self, server_limit: u32) {
        lock(&self.load).max_streams = server_limit.clamp(1, MAX_STREAMS);
    }

    pub(super) fn change_window(&self, change: i64) {
        let mut load = lock(&self.load);
        load.window = load.window.saturating_add(change);
        load.full_window = load.full_window.max(load.window);
    }

    /// Keeps new streams away. The existing ones go on.
    pub(super) fn close(&self) {
        lock(&self.load).is_closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        lock(&self.load).is_closed
    }

    pub(super) fn is_idle(&self) -> bool {
        lock(&self.load).streams == 0
    }

    /// Adds a stream, whether or not there is room.
    pub(super) fn admit(self: &Arc<Self>, upload: Upload) -> (Lane, Reservation) {
        let mut load = lock(&self.load);
        load.streams += 1;
        match upload {
            Upload::None => {}
            Upload::Sized(length) => load.reserved += i64::from(length),
            Upload::Open => load.open_uploads += 1,
        }
        let lane = Lane { capacity: Arc::clone(self) };
        (lane, Reservation { capacity: Arc::clone(self), upload })
    }
}

/// Returns the index of the connection for a request, or `None` if it needs a new one.
pub(super) fn choose<'a>(
    connections: impl Iterator<Item = &'a Capacity>,
    upload: Upload,
) -> Option<usize> {
    let mut with_open_uploads = 0;
    let mut least_shared: Option<(u32, usize)> = None;
    for (index, capacity) in connections.enumerate() {
        let load = *lock(&capacity.load);
        if load.has_room() && load.isolates(upload) {
            return Some(index);
        }
        if load.is_narrow && load.open_uploads > 0 && !load.is_closed {
            with_open_uploads += 1;
            let is_better = least_shared.is_none_or(|(fewest, _)| load.open_uploads < fewest);
            if is_better && load.has_room() && load.is_flowing() {
                least_shared = Some((load.open_uploads, index));
            }
        }
    }
    if upload == Upload::Open && with_open_uploads >= MAX_UNSHARED {
        return least_shared.map(|(_, index)| index);
    }
    None
}

/// A stream's place on a connection. It is taken until this is dropped.
pub(super) struct Lane {
    pub(super) capacity: Arc<Capacity>,
}

impl Drop for Lane {
    fn drop(&mut self) {
        lock(&self.capacity.load).streams -= 1;
    }
}

/// An upload's claim to the window of a connection. It lasts until this is dropped.
pub(super) struct Reservation {
    capacity: Arc<Capacity>,
    upload: Upload,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut load = lock(&self.capacity.load);
        match self.upload {
            Upload::None => {}
            Upload::Sized(length) => load.reserved -= i64::from(length),
            Upload::Open => load.open_uploads -= 1,
        }
    }
}
