//! Opens connections with the settings of another fred client.

use std::sync::Arc;
use std::time::Duration;

use fred::clients::{Client, Pool};
use fred::error::{Error, ErrorKind};
use fred::interfaces::ClientLike;
use fred::types::config::ConnectionConfig;

use crate::client::SingleUseClient;
use crate::connection::Hosts;
use crate::runtime::Runtime;

/// A request waits for a connection for a quarter of its interval, but at least for this long.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The [`Client`] or [`Pool`] whose settings
/// [`FredRegistry::dedicated`](crate::FredRegistry::dedicated) copies.
#[derive(Clone, Debug)]
pub struct Clients(pub(crate) Client);

impl From<Client> for Clients {
    fn from(client: Client) -> Self {
        Self(client)
    }
}

impl From<Pool> for Clients {
    fn from(pool: Pool) -> Self {
        // A pool is never empty.
        Self(pool.clients()[0].clone())
    }
}

pub(crate) struct Dialer {
    /// The client whose settings are copied. It may be the service's, so nothing is sent on it.
    pub(crate) model: Client,
    pub(crate) runtime: Runtime,
}

impl Dialer {
    pub(crate) fn new(model: Client) -> Self {
        Self { model, runtime: Runtime::default() }
    }

    /// Starts an attempt to connect, for a group with this interval.
    pub(crate) fn dial(
        &self,
        hosts: &Hosts,
        interval: Duration,
    ) -> Result<Arc<SingleUseClient>, Error> {
        let runtime = self.runtime.handle();
        let runtime = runtime.map_err(|error| Error::new(ErrorKind::IO, error.to_string()))?;
        let timeout = (interval / 4).max(MIN_CONNECT_TIMEOUT);
        let client = self.new_client(hosts);
        Ok(Arc::new(SingleUseClient::start(client, self.model.clone(), timeout, &runtime)))
    }

    /// Returns an unconnected client without a reconnect policy.
    fn new_client(&self, hosts: &Hosts) -> Client {
        let mut config = self.model.client_config();
        hosts.choose(&mut config.server);
        // Without a reconnect policy, fred would otherwise make no attempt at all.
        config.fail_fast = true;
        let connection = ConnectionConfig {
            // Each command is sent at most once.
            max_command_attempts: 1,
            max_redirections: 0,
            // A full buffer would refuse requests.
            max_command_buffer_len: 0,
            ..self.model.connection_config().clone()
        };
        // Leave out the model's `PerformanceConfig`. Its timeout for commands would start a timer
        // in the request's task, which panics outside Tokio.
        Client::new(config, None, Some(connection), None)
    }
}
