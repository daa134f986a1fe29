//! Keeps the built-in client's connections by address, and closes those that are no longer needed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::Uri;
use http::uri::{Authority, Scheme};
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tower::{BoxError, ServiceExt};

use super::failure::ConnectError;
use super::{http1, http2};
use crate::mutex::lock;

/// The timeout is short, because connecting to a pod that has vanished hangs instead of being
/// refused. A failed connect is retried anyway.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a connection may be quiet before it is probed. Without probes, the streams from an
/// owner that has vanished would not end.
pub(super) const KEEPALIVE: Duration = Duration::from_secs(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// A connection is closed once it has been unused for more than this many sweeps in a row, which is
/// about 90 seconds.
pub(super) const MAX_IDLE_SWEEPS: u32 = 18;

#[derive(Default)]
pub(crate) struct Pool {
    servers: Mutex<HashMap<Box<str>, Arc<Server>>>,
    sweeper: Mutex<Option<JoinHandle<()>>>,
}

/// The connections to one address.
pub(super) struct Server {
    pub(super) authority: Authority,
    pub(super) http1: http1::Idle,
    pub(super) http2: http2::Connections,
}

impl Pool {
    /// Returns the server that `uri` names.
    pub(super) fn server(&self, uri: &Uri) -> Result<Arc<Server>, BoxError> {
        let authority = uri.authority().ok_or("the request's URI names no server")?;
        let mut servers = lock(&self.servers);
        if let Some(server) = servers.get(authority.as_str()) {
            return Ok(Arc::clone(server));
        }
        let server = Arc::new(Server {
            authority: authority.clone(),
            http1: http1::Idle::default(),
            http2: http2::Connections::default(),
        });
        servers.insert(authority.as_str().into(), Arc::clone(&server));
        Ok(server)
    }

    pub(super) async fn connect(self: &Arc<Self>, to: &Server) -> Result<TcpStream, ConnectError> {
        self.start_sweeper();
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_keepalive(Some(KEEPALIVE));
        connector.set_keepalive_interval(Some(KEEPALIVE));
        connector.set_nodelay(true);
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(to.authority.clone());
        let uri = uri.path_and_query("/").build().map_err(ConnectError::new)?;
        let stream = connector.oneshot(uri).await.map_err(ConnectError::new)?;
        Ok(stream.into_inner())
    }

    /// Starts the background task that closes unused connections, unless it is already running.
    /// This is done on each connect, because a layer may be built outside a runtime, and may
    /// outlive the runtime that ran the task.
    fn start_sweeper(self: &Arc<Self>) {
        let mut sweeper = lock(&self.sweeper);
        if sweeper.as_ref().is_none_or(JoinHandle::is_finished) {
            *sweeper = Some(tokio::spawn(keep_sweeping(Arc::downgrade(self))));
        }
    }

    fn sweep(&self) {
        let servers: Vec<_> = lock(&self.servers).values().cloned().collect();
        for server in servers {
            server.http1.sweep();
            server.http2.sweep();
        }
        lock(&self.servers).retain(|_, server| {
            let is_in_use = Arc::strong_count(server) > 1;
            is_in_use || !server.http1.is_empty() || !server.http2.is_empty()
        });
    }
}

async fn keep_sweeping(pool: Weak<Pool>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.sweep();
    }
}
