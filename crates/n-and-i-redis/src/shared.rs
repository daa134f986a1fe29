//! What the registry needs from an open connection, whoever has opened it.

use std::any::Any;
use std::future::{poll_fn, ready};
use std::sync::LazyLock;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::BoxFuture;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{Cmd, RedisFuture, Value};

/// A connection that supports concurrent calls.
pub(crate) trait Shared: Send + Sync {
    fn share(&self) -> Box<dyn Shared>;

    /// Returns whether the connection is known to be closed, for example by an idle timeout.
    fn is_closed(&mut self) -> BoxFuture<'_, bool>;

    /// Returns whether [`send`](Self::send) refuses the replies of a primary that sentinels have
    /// replaced.
    fn asks_sentinels(&self) -> bool;

    /// Sends a command for the group with this guard key and this interval.
    fn send<'a>(
        &'a mut self,
        command: &'a Cmd,
        key: &str,
        interval: Duration,
    ) -> RedisFuture<'a, Value>;
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Shared for C {
    fn share(&self) -> Box<dyn Shared> {
        Box::new(self.clone())
    }

    /// Probes the connection by polling a `PING` once. That poll fails immediately if the
    /// background task of a multiplexed connection has exited. Other connection types cannot be
    /// probed.
    ///
    /// The real request cannot serve as the probe, because it may have been sent even if its first
    /// poll fails.
    fn is_closed(&mut self) -> BoxFuture<'_, bool> {
        if !(self as &dyn Any).is::<MultiplexedConnection>() {
            return Box::pin(ready(false));
        }
        Box::pin(async {
            static PING: LazyLock<Cmd> = LazyLock::new(|| redis::cmd("PING"));
            let mut answer = self.req_packed_command(&PING);
            let first = poll_fn(|cx| Poll::Ready(answer.as_mut().poll(cx))).await;
            matches!(first, Poll::Ready(Err(error)) if error.is_io_error())
        })
    }

    fn asks_sentinels(&self) -> bool {
        false
    }

    fn send<'a>(&'a mut self, command: &'a Cmd, _: &str, _: Duration) -> RedisFuture<'a, Value> {
        self.req_packed_command(command)
    }
}
