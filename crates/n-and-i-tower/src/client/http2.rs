//! Sends HTTP/2 requests over shared connections. [`lanes`] chooses the connection.
//!
//! If none has room, one request opens another, and the rest wait for it. A connection is used only
//! after the server has sent its limits. So a server that accepts a connection, but closes it or
//! stays silent, has not received any request.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use http::{Method, Request, Response};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::rt::Executor;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tower::BoxError;

use super::failure::{self, ConnectError, Unprocessed};
use super::frames::Observed;
use super::lanes::{self, Capacity, Lane, MAX_STREAMS, Reservation, Upload};
use super::lock;
use super::pool::{KEEPALIVE, MAX_IDLE_SWEEPS, Pool, Server};
use super::resets::PacedReset;
use crate::body::Body;
use crate::marker::Refusal;

/// How much of a response is buffered for a caller that does not read.
const STREAM_WINDOW: u32 = 2 << 20;
/// The largest that HTTP/2 allows. The streams' windows bound the memory.
const CONNECTION_WINDOW: u32 = u32::MAX >> 1;
const _: () = assert!(STREAM_WINDOW * MAX_STREAMS <= CONNECTION_WINDOW / 2);
/// How long a server may take to send its settings. A busy one needs longer than its kernel.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn send(
    pool: &Arc<Pool>,
    mut request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let server = pool.server(request.uri())?;
    let upload = Upload::of(&request);
    let (mut sender, mut lane, reservation) = match server.http2.place(upload) {
        Some(place) => place,
        None => Box::pin(server.http2.place_on_new(pool, &server, upload)).await?,
    };

    // hyper drops a body when it has queued the last frame, which is before the window shrinks. So
    // this function holds the reservation too, until the response shows that the queue has moved.
    let reservation = Arc::new(reservation);
    let is_tunnel = request.method() == Method::CONNECT;
    if is_tunnel {
        lane.tunnel = Some(Arc::clone(&reservation));
    }
    let lane = Arc::new(lane);
    if upload != Upload::None {
        request = request.map(|body| body.holding((Arc::clone(&lane), Arc::clone(&reservation))));
    }

    match PacedReset::new(sender.try_send_request(request), Arc::clone(&lane)).await {
        Ok(mut response) => {
            if is_tunnel {
                response.extensions_mut().insert(Arc::clone(&lane));
            }
            let response = response.map(Body::new);
            // If the intended worker has taken the address over, only a new connection leads to it.
            if Refusal::of(&response) == Some(Refusal::OtherWorker) {
                lane.capacity.close();
            }
            Ok(response.map(|body| body.holding(lane)))
        }
        Err(error) => {
            let was_never_written = error.message().is_some();
            let error = error.into_error();
            if was_never_written
                || failure::is_refused_stream(&error)
                || failure::is_go_away(&error)
            {
                return Err(Unprocessed(error.into()).into());
            }
            Err(error.into())
        }
    }
}

type Place = (SendRequest<Body>, Lane, Reservation);

/// The connections to one server.
#[derive(Default)]
pub(super) struct Connections {
    open: Mutex<Vec<Connection>>,
    /// Held by the request that opens a connection.
    opening: tokio::sync::Mutex<()>,
    /// The number of failed attempts to open one, and the last error.
    failures: Mutex<(u64, Option<ConnectError>)>,
}

impl Connections {
    fn place(&self, upload: Upload) -> Option<Place> {
        let mut open = lock(&self.open);
        let index = lanes::choose(open.iter().map(|connection| &*connection.capacity), upload)?;
        Some(open[index].admit(upload))
    }

    async fn place_on_new(
        &self,
        pool: &Arc<Pool>,
        server: &Server,
        upload: Upload,
    ) -> Result<Place, ConnectError> {
        let earlier_failures = lock(&self.failures).0;
        let _turn = self.opening.lock().await;
        if let Some(place) = self.place(upload) {
            return Ok(place);
        }
        // Share a failure during the wait. Otherwise each request would add its own timeout.
        if let (failures, Some(error)) = &*lock(&self.failures)
            && *failures > earlier_failures
        {
            return Err(error.clone());
        }
        match Connection::open(pool, server, upload).await {
            Ok(mut connection) => {
                let place = connection.admit(upload);
                let mut open = lock(&self.open);
                open.retain(|connection| !connection.capacity.is_closed());
                open.push(connection);
                Ok(place)
            }
            Err(error) => {
                let mut failures = lock(&self.failures);
                *failures = (failures.0 + 1, Some(error.clone()));
                Err(error)
            }
        }
    }

    /// Drops the connections that the server has closed, and those that were idle for too long.
    pub(super) fn sweep(&self) {
        lock(&self.open).retain_mut(|connection| {
            if connection.capacity.is_idle() {
                connection.idle_sweeps += 1;
            }
            !connection.capacity.is_closed() && connection.idle_sweeps <= MAX_IDLE_SWEEPS
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.open).is_empty()
    }
}

/// Dropping this closes the connection after its last stream.
struct Connection {
    sender: SendRequest<Body>,
    capacity: Arc<Capacity>,
    idle_sweeps: u32,
}

impl Connection {
    async fn open(pool: &Arc<Pool>, server: &Server, first: Upload) -> Result<Self, ConnectError> {
        let capacity = Arc::new(Capacity::new(first));
        let (on_established, established) = oneshot::channel();
        let stream = pool.connect(server).await?;
        let socket = Observed::new(stream, Arc::clone(&capacity), on_established);

        let (keep_first, first_task) = oneshot::channel();
        let mut builder = Builder::new(KeepFirst(Arc::new(Mutex::new(Some(keep_first)))));
        builder.timer(TokioTimer::new()).keep_alive_interval(KEEPALIVE);
        builder.initial_stream_window_size(STREAM_WINDOW);
        builder.initial_connection_window_size(CONNECTION_WINDOW);
        let handshake = builder.handshake(TokioIo::new(socket));
        let (sender, dispatcher) = handshake.await.map_err(ConnectError::new)?;
        let io = async move {
            if let Ok(io) = first_task.await {
                io.await;
            }
        };
        let task = tokio::spawn(join(dispatcher, io));

        let mut unless_established = AbortOnDrop(Some(task.abort_handle()));
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, established).await {
            Ok(Ok(())) => unless_established.0 = None,
            Ok(Err(_)) => {
                let reason = "the server closed the connection before its HTTP/2 settings";
                return Err(ConnectError::new(io::Error::new(
                    ErrorKind::ConnectionRefused,
                    reason,
                )));
            }
            Err(_) => return Err(ConnectError::new("the server sent no HTTP/2 settings in time")),
        }
        Ok(Self { sender, capacity, idle_sweeps: 0 })
    }

    fn admit(&mut self, upload: Upload) -> Place {
        self.idle_sweeps = 0;
        let (lane, reservation) = self.capacity.admit(upload);
        (self.sender.clone(), lane, reservation)
    }
}

/// An executor that hands over its first task, which does the connection's I/O, and spawns the
/// rest.
///
/// hyper's dispatcher queues a request's head, and then checks the connection once more. If the I/O
/// ran on another thread and read a GOAWAY in between, the request would get that error although
/// the server may still accept it. With both in one task, a GOAWAY error proves that nothing ran.
#[derive(Clone)]
struct KeepFirst(Arc<Mutex<Option<oneshot::Sender<Task>>>>);

type Task = BoxFuture<'static, ()>;

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for KeepFirst {
    fn execute(&self, task: F) {
        let keep_first = lock(&self.0).take();
        match keep_first {
            Some(keep_first) => drop(keep_first.send(Box::pin(task))),
            None => drop(tokio::spawn(task)),
        }
    }
}

struct AbortOnDrop(Option<AbortHandle>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}
