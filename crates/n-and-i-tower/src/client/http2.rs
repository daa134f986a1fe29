//! Sends HTTP/2 requests over shared connections. [`lanes`] chooses the connection.
//!
//! If no connection has room, one request opens a new connection, and the other requests wait for
//! it. A connection is used only after the server has sent its settings. So if a server accepts a
//! connection, but closes it or stays silent instead of sending its settings, it has certainly not
//! received any request on that connection.

use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use h2::Ping;
use h2::client::{Builder, SendRequest};
use http::{Request, Response};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tower::BoxError;

use super::exchange;
use super::failure::ConnectError;
use super::frames::Observed;
use super::lanes::{self, Capacity, Lane, MAX_STREAMS, Reservation, Upload};
use super::pool::{KEEPALIVE, MAX_IDLE_SWEEPS, Pool, Server};
use super::socket::Socket;
use super::task::AbortOnDrop;
use crate::body::Body;
use crate::marker::Refusal;
use crate::mutex::lock;

/// The flow-control window for each response, which is how much is buffered if the caller does not
/// read.
///
/// The size is a trade-off between memory and throughput. h2 stores each frame separately, so small
/// events take about ten times their length in memory. And h2 refills a window only once a third of
/// it has been read, so a round trip may carry just two thirds of the window. That allows 105 MB/s
/// at a round-trip time of 5 ms.
const STREAM_WINDOW: u32 = 768 << 10;
/// The largest connection window that HTTP/2 allows. Memory use is bounded by the stream windows
/// instead.
const CONNECTION_WINDOW: u32 = u32::MAX >> 1;
const _: () = assert!(STREAM_WINDOW * MAX_STREAMS <= CONNECTION_WINDOW / 2);
/// How long a server may take to send its settings. This is longer than the connect timeout: the
/// kernel accepts a TCP connection quickly, but a busy server process takes longer to respond.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may take to answer a ping before its connection is closed.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum size of a response head or of trailers. It is generous for two reasons: the caller's
/// own limit should be the one that applies, and h2 closes the whole connection if a head far
/// exceeds this size.
const MAX_HEAD_SIZE: u32 = 16 << 20;

pub(super) async fn send(
    pool: &Arc<Pool>,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let server = pool.server(request.uri())?;
    let upload = Upload::of(&request);
    let (sender, lane, reservation) = match server.http2.place(upload) {
        Some(place) => place,
        None => Box::pin(server.http2.place_on_new(pool, &server, upload)).await?,
    };
    let capacity = Arc::clone(&lane.capacity);
    let response = exchange::run(sender, request, lane, reservation).await?;
    // The wrong worker has answered, so stop using this connection. If the intended worker has
    // taken over the address, only a new connection can reach it.
    if Refusal::of(&response) == Some(Refusal::OtherWorker) {
        capacity.close();
    }
    Ok(response)
}

type Place = (SendRequest<Bytes>, Lane, Reservation);

/// The connections to one server.
#[derive(Default)]
pub(super) struct Connections {
    open: Mutex<Vec<Connection>>,
    /// Held by the request that opens a connection.
    opening: tokio::sync::Mutex<()>,
    /// The number of failed attempts to open a connection, and the last error.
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
        // If another request failed to connect while this one waited for the lock, return that
        // error. Otherwise the waiting requests would each run into their own timeout, one after
        // another.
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

/// A pooled connection. After this is dropped, the connection closes when its last stream ends.
struct Connection {
    sender: SendRequest<Bytes>,
    capacity: Arc<Capacity>,
    idle_sweeps: u32,
}

impl Connection {
    async fn open(pool: &Arc<Pool>, server: &Server, first: Upload) -> Result<Self, ConnectError> {
        let capacity = Arc::new(Capacity::new(first));
        let (on_established, established) = oneshot::channel();
        let socket = Socket::new(pool.connect(server).await?, Arc::default());
        let socket = Observed::new(socket, Arc::clone(&capacity), on_established);

        let mut builder = Builder::new();
        builder.initial_window_size(STREAM_WINDOW);
        builder.initial_connection_window_size(CONNECTION_WINDOW);
        builder.max_header_list_size(MAX_HEAD_SIZE);
        builder.enable_push(false);
        let (sender, connection) = builder.handshake(socket).await.map_err(ConnectError::new)?;

        let mut task = AbortOnDrop::spawn(drive(connection));
        match timeout(HANDSHAKE_TIMEOUT, established).await {
            Ok(Ok(())) => task.detach(),
            Ok(Err(_)) => {
                let reason = "the server closed the connection before sending its HTTP/2 settings";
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

/// Performs a connection's I/O until the connection is closed, or the server fails to answer a
/// ping.
async fn drive(mut connection: h2::client::Connection<Observed>) {
    // `ping_pong` returns `None` only if it was called before, which cannot be the case for a new
    // connection.
    let Some(mut pings) = connection.ping_pong() else { return };
    let unanswered = pin!(async {
        loop {
            sleep(KEEPALIVE).await;
            if !matches!(timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
                return;
            }
        }
    });
    // The connection's result can be ignored, because h2 also reports an error to each stream.
    select(connection, unanswered).await;
}
