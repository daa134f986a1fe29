//! Decides which HTTP/2 streams share a connection, so that a stalled stream does not block the
//! others.
//!
//! The streams of a connection compete for three things:
//!
//! - The server's limit on concurrent streams. We never put more streams on a connection than that,
//!   so no request waits in a queue.
//! - Our flow-control window for responses. It is larger than the windows of all streams together,
//!   so it cannot run out.
//! - The server's flow-control window for uploads. With hyper's defaults, one unread upload can
//!   fill all of it.
//!
//! Because of the last point, a request's connection is chosen by the length of its upload. A
//! request without a body can use any connection. An upload of known length reserves that many
//! bytes of a connection's window. An upload that is too large for that, or whose length is
//! unknown, gets a connection that has no other uploads.
//!
//! Uploads of unknown length can stay open for hours, as in a WebSocket or a bidirectional call. So
//! once they occupy [`MAX_UNSHARED`] connections, further ones share those connections. To limit
//! the harm, such connections are *narrow*: each stream may fill only 9/16 of the window. It
//! therefore takes two unread uploads to delay the other uploads on a connection, and once one
//! unread upload has filled its part, no new upload is put on that connection.

use std::sync::{Arc, Mutex};

use http::{Method, Request};
use http_body::Body as _;

use super::resets::EarlyResets;
use crate::body::Body;
use crate::mutex::lock;

/// The maximum number of streams on one connection, even if the server allows more.
pub(super) const MAX_STREAMS: u32 = 100;
/// The number of uploads of unknown length to one server that each get their own connection.
/// Further ones share these connections.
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
            // Saturating is harmless. HTTP/2 windows are smaller than `u32::MAX`, so a body of this
            // size does not fit into any window either way.
            Some(length) => Self::Sized(length.try_into().unwrap_or(u32::MAX)),
            None => Self::Open,
        }
    }
}

/// The limits of one connection, and its current load.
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
    /// The largest `window` seen so far. This is assumed to be the window's size when the server
    /// has read everything.
    full_window: i64,
    /// The total length of the [`Upload::Sized`] uploads that are in progress.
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

    /// Returns whether `upload` can use this connection without blocking another upload, or being
    /// blocked by one.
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

    /// Returns whether no upload of known length is in progress, and the server has read most of
    /// the data that was sent.
    fn is_flowing(&self) -> bool {
        // Half of the window is enough, because a server may wait until it has read half of a
        // window before it refills it.
        self.reserved == 0 && self.window >= self.full_window / 2
    }

    fn has_room(&self) -> bool {
        !self.is_closed && self.streams < self.max_streams
    }
}

impl Capacity {
    /// Creates the capacity for a new connection. `first` is the upload for which it is opened.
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

    /// Stops new streams from using this connection. Existing streams continue.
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

/// Counts one stream against its connection's stream limit, until this is dropped.
pub(super) struct Lane {
    pub(super) capacity: Arc<Capacity>,
}

impl Drop for Lane {
    fn drop(&mut self) {
        lock(&self.capacity.load).streams -= 1;
    }
}

/// Counts one upload against its connection's flow-control window, until this is dropped.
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
