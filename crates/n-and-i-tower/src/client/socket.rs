//! A socket wrapper for two cases in which a request would needlessly fail as "may have run".
//!
//! First, a server may close the connection while the client is still writing, either after an
//! early response to an upload or after a GOAWAY. The next write then fails, and hyper and h2 would
//! give up without reading the response or the GOAWAY, which has already arrived. So the wrapper
//! discards further writes, and reports the failure only once the read side has ended too.
//!
//! Second, a server may close an idle HTTP/1.1 connection. Tokio notices that only when it next
//! polls for I/O events, so hyper could write a request to the closed connection. To prevent that,
//! the first read after an idle period asks the operating system directly. hyper reads before it
//! writes, and hands the request back unsent if that read fails.

use std::io::{self, ErrorKind, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, ready};

use futures_util::task::AtomicWaker;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop;

/// State that an HTTP/1.1 connection's user shares with the socket. hyper owns the socket, so the
/// user cannot reach it directly.
#[derive(Default)]
pub(super) struct Signals {
    /// Wakes the task that currently drives the connection. Empty while the connection is idle.
    pub(super) driver: AtomicWaker,
    /// Makes the next read check that the server has neither closed the connection nor sent data.
    pub(super) was_idle: AtomicBool,
}

impl Wake for Signals {
    fn wake(self: Arc<Self>) {
        self.driver.wake();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.driver.wake();
    }
}

pub(super) struct Socket {
    stream: TcpStream,
    signals: Arc<Signals>,
    has_read_all: bool,
    failed_write: Option<ErrorKind>,
}

impl Socket {
    pub(super) fn new(stream: TcpStream, signals: Arc<Signals>) -> Self {
        Self { stream, signals, has_read_all: false, failed_write: None }
    }

    fn check_idle(&self) -> io::Result<()> {
        match SockRef::from(&self.stream).peek(&mut [MaybeUninit::uninit()]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
            // No request is in flight, so the server has either closed the connection, or sent a
            // final response before closing it, such as a 408.
            Ok(_) => Err(ErrorKind::ConnectionAborted.into()),
        }
    }

    fn write_with(
        &mut self,
        cx: &mut Context<'_>,
        length: usize,
        write: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let error = match self.failed_write {
            Some(kind) => io::Error::from(kind),
            None => match ready!(write(Pin::new(&mut self.stream), cx)) {
                Ok(written) => return Poll::Ready(Ok(written)),
                Err(error) => error,
            },
        };
        let is_closed = matches!(
            error.kind(),
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted
        );
        if self.has_read_all || !is_closed {
            return Poll::Ready(Err(error));
        }
        self.failed_write = Some(error.kind());
        // Pretend that the write succeeded, but yield from time to time, as a real write does.
        // Otherwise a long upload would keep hyper from reading.
        ready!(coop::poll_proceed(cx)).made_progress();
        Poll::Ready(Ok(length))
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.signals.was_idle.load(Ordering::Relaxed) {
            self.signals.was_idle.store(false, Ordering::Relaxed);
            self.check_idle()?;
        }
        let room = buffer.remaining();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        if result.is_err() || (room > 0 && buffer.remaining() == room) {
            self.has_read_all = true;
            // The socket reports a reset only once. If a write has already received that error, the
            // read sees a clean end of file, so report the reset again here. Some responses have no
            // length, and end when the connection closes. Without the error, such a response would
            // look complete although it was truncated.
            if self.failed_write == Some(ErrorKind::ConnectionReset) {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            }
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.write_with(cx, data.len(), |stream, cx| stream.poll_write(cx, data))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = slices.iter().map(|slice| slice.len()).sum();
        self.write_with(cx, length, |stream, cx| match slices {
            // For a single buffer, use a plain write, because `send` is cheaper than `writev`.
            [data] => stream.poll_write(cx, data),
            _ => stream.poll_write_vectored(cx, slices),
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.stream).poll_shutdown(cx)) {
            // The server has already reset the connection. Ignore that, because an error here would
            // make the response lose its last frame.
            Err(error) if error.kind() == ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}
