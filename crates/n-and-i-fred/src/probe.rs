//! A temporary client, which finds out where a new connection leads without interrupting the service's client.

use std::sync::Arc;
use std::time::Duration;

use fred::clients::Client;
use fred::interfaces::ClientLike;
use fred::types::ConnectHandle;

use crate::connections::Connection;

/// A connected copy of a client. Dropping it closes its connections.
pub(crate) struct Probe {
    pub(crate) connection: Arc<Connection>,
    task: ConnectHandle,
}

impl Probe {
    /// Connects with the configuration of `client`. Returns `None` if that fails or takes longer than `limit`.
    pub(crate) async fn connect(client: &Client, limit: Duration) -> Option<Self> {
        let copy = client.clone_new();
        let connection = Arc::new(Connection::new(copy.clone()));
        let probe = Self { connection, task: copy.connect() };
        tokio::time::timeout(limit, copy.wait_for_connect()).await.ok()?.ok()?;
        Some(probe)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}
