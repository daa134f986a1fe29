//! The socket of a connection, which avoids two needless reports of "may have run".
//!
//! A server may close the connection while the client still writes: after an early answer to an
//! upload, or after a GOAWAY. The next write then fails, and hyper and h2 would give up although
//! the answer or the GOAWAY is there to be read. So further writes are discarded, and the failure
//! is reported only when the reading side has ended too.
//!
//! A server may also close an idle HTTP/1.1 connection. Tokio learns of that only at its next turn,
//! and hyper would write a request into the closed connection. So the first read after a pause asks
//! the operating system. hyper reads before it writes, and returns the request if that read fails.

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

/// What the user of an HTTP/1.1 connection shares with its socket, which hyper owns.
#[derive(Default)]
pub(super) struct Signals {
    /// The task that drives the connection. An idle connection wakes none.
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
            // No request is in flight, so this data is the server's last word before it closes the
            // connection, such as a 408.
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
        // Yield now and then as a real write does, or a long upload would keep hyper from reading.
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
            // The write has consumed the error of a reset, which now reads like a clean end. A
            // response that ends with its connection must not look complete.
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
            // `send` is cheaper than `writev`.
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
            // The server has reset the connection. An error would cut off the response's last
            // frame.
            Err(error) if error.kind() == ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}
