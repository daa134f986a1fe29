//! One shared connection, discarded whenever its state is uncertain.

use std::any::Any;
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use n_and_i::BoxError;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{AsyncConnectionConfig, Client, Cmd};

use crate::error::NotOpened;

/// The lower bound of the connect timeout for one server.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of a spare connection, which no shared connection has.
const SPARE: u64 = u64::MAX;

/// A connection that supports concurrent calls.
pub(crate) trait Shared: Any + ConnectionLike + Send + Sync {
    fn share(&self) -> Box<dyn Shared>;

    /// Returns whether the connection is known to be closed, for example by an idle timeout.
    fn is_closed(&mut self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;
}

impl<C: ConnectionLike + Clone + Send + Sync + 'static> Shared for C {
    fn share(&self) -> Box<dyn Shared> {
        Box::new(self.clone())
    }

    /// Polls a PING once, which fails immediately if a multiplexed connection's task has exited. The real request
    /// cannot serve as the probe, because it may have been sent even if its first poll fails. Other connection
    /// types cannot be probed.
    fn is_closed(&mut self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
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
}

type Opened = Result<Box<dyn Shared>, NotOpened>;
type Opening = Pin<Box<dyn Future<Output = Opened> + Send>>;

/// A connection factory. Its argument is the worker's interval.
pub(crate) type Open = Box<dyn Fn(Duration) -> Opening + Send + Sync>;

/// Opens connections from a client.
pub(crate) fn from_client(client: Client) -> Open {
    Box::new(move |interval| {
        let client = client.clone();
        Box::pin(async move {
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some((interval / 4).max(MIN_CONNECT_TIMEOUT)))
                // The worker enforces its own response timeout.
                .set_response_timeout(None);
            #[cfg(not(feature = "smol"))]
            needs_tokio()?;
            match client.get_multiplexed_async_connection_with_config(&config).await {
                Ok(opened) => Ok(Box::new(opened) as Box<dyn Shared>),
                Err(error) => Err(NotOpened::at(client.get_connection_info().addr(), error)),
            }
        })
    })
}

/// Fails outside a Tokio runtime if redis-rs supports only Tokio, where it would panic.
#[cfg(not(feature = "smol"))]
pub(crate) fn needs_tokio() -> Result<(), redis::RedisError> {
    if tokio::runtime::Handle::try_current().is_err() {
        return Err(redis::RedisError::from((
            redis::ErrorKind::InvalidClientConfig,
            "no Tokio runtime is current",
            "run the worker on Tokio, or enable the feature `smol` of n-and-i-redis".to_owned(),
        )));
    }
    Ok(())
}

/// Opens connections to a cluster.
#[cfg(feature = "cluster")]
pub(crate) fn from_cluster_client(client: redis::cluster::ClusterClient) -> Open {
    Box::new(move |interval| {
        let client = client.clone();
        Box::pin(async move {
            // The client connects to the seed nodes, then to the discovered nodes. Both rounds must fit into an
            // interval even if a node is unresponsive.
            let config = redis::cluster::ClusterConfig::new().set_connection_timeout(interval / 4);
            #[cfg(not(feature = "smol"))]
            needs_tokio()?;
            let opened = client.get_async_connection_with_config(config).await?;
            Ok(Box::new(opened) as Box<dyn Shared>)
        })
    })
}

/// Opens connections with the application's factory.
pub(crate) fn from_factory<F, O, C, E>(factory: F) -> Open
where
    F: Fn() -> O + Send + Sync + 'static,
    O: Future<Output = Result<C, E>> + Send + 'static,
    C: ConnectionLike + Clone + Send + Sync + 'static,
    E: Into<BoxError>,
{
    Box::new(move |_| {
        let opening = factory();
        Box::pin(async move {
            match opening.await {
                Ok(opened) => Ok(Box::new(opened) as Box<dyn Shared>),
                Err(error) => Err(NotOpened::from(error.into())),
            }
        })
    })
}

/// Hands out the connection and opens a new one when there is none.
pub(crate) struct Connections {
    open: Open,
    current: Mutex<Current>,
    /// Held while connecting, so that concurrent callers share one attempt.
    opening: async_lock::Mutex<()>,
}

#[derive(Default)]
struct Current {
    connection: Option<Box<dyn Shared>>,
    /// The number of connections opened, which identifies the current one.
    opened: u64,
    /// The number of failed connection attempts.
    failed: u64,
    error: Option<NotOpened>,
}

impl Connections {
    pub(crate) fn new(open: Open) -> Self {
        Self { open, current: Mutex::default(), opening: async_lock::Mutex::new(()) }
    }

    /// Returns the connection, opening it if necessary.
    pub(crate) async fn get(&self, interval: Duration) -> Result<Borrowed<'_>, NotOpened> {
        if let Some(borrowed) = self.borrow() {
            return Ok(borrowed);
        }
        let failed = self.current().failed;
        let _opening = self.opening.lock().await;
        if let Some(borrowed) = self.borrow() {
            return Ok(borrowed);
        }
        // All waiters share the error of a failed attempt.
        if let Some(error) = self.failed_since(failed) {
            return Err(error);
        }
        let opened = (self.open)(interval).await;
        let mut current = self.current();
        match opened {
            Ok(connection) => {
                current.opened += 1;
                let number = current.opened;
                current.connection = Some(connection.share());
                Ok(Borrowed { connections: self, connection, number, keep: false })
            }
            Err(error) => {
                current.failed += 1;
                current.error = Some(error.clone());
                Err(error)
            }
        }
    }

    /// Opens a further connection, which stays private unless it is [adopted](Self::adopt).
    pub(crate) async fn open_spare(&self, interval: Duration) -> Option<Borrowed<'_>> {
        let _opening = self.opening.lock().await;
        let connection = (self.open)(interval).await.ok()?;
        Some(Borrowed { connections: self, connection, number: SPARE, keep: false })
    }

    /// Replaces the shared connection. Calls in flight finish on the previous one.
    pub(crate) fn adopt(&self, spare: &Borrowed<'_>) {
        let mut current = self.current();
        current.opened += 1;
        current.connection = Some(spare.connection.share());
    }

    fn borrow(&self) -> Option<Borrowed<'_>> {
        let current = self.current();
        let connection = current.connection.as_ref()?.share();
        Some(Borrowed { connections: self, connection, number: current.opened, keep: false })
    }

    fn failed_since(&self, failed: u64) -> Option<NotOpened> {
        let current = self.current();
        current.error.clone().filter(|_| current.failed != failed)
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        // Ignore poisoning: a panic cannot leave this state inconsistent.
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard for one call. Dropping it without [`keep`](Borrowed::keep), including by cancellation, discards the
/// shared connection.
pub(crate) struct Borrowed<'a> {
    connections: &'a Connections,
    connection: Box<dyn Shared>,
    number: u64,
    keep: bool,
}

impl Borrowed<'_> {
    pub(crate) fn connection(&mut self) -> &mut dyn Shared {
        &mut *self.connection
    }

    /// Whether the connection proved usable.
    pub(crate) fn keep(&mut self, keep: bool) {
        self.keep = keep;
    }
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        if !self.keep {
            let mut current = self.connections.current();
            // Unless another call replaced it meanwhile.
            if current.opened == self.number {
                current.connection = None;
            }
        }
    }
}
