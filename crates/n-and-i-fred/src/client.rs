//! A fred client that connects only once.
//!
//! fred's own reconnects wait for a delay, cannot be interrupted, and hold commands back. So the
//! registry's clients never reconnect. After a failure, the next request makes a new client.

use std::sync::Arc;
use std::time::Duration;

use fred::clients::Client;
use fred::error::{Error, ErrorKind};
use fred::interfaces::ClientLike;
use fred::types::config::Config;
use fred::types::{ClusterHash, CustomCommand, Resp3Frame, Value};
use fred::util::redis_keyslot;
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::runtime::AbortOnDrop;

/// How long a client may take to answer after [`SingleUseClient::end_if_silent`].
const SILENCE_LIMIT: Duration = Duration::from_secs(4);

/// A client that ends with its first broken connection, or when it is dropped.
pub(crate) struct SingleUseClient {
    pub(crate) fred: Client,
    /// The sender is dropped when the client has ended.
    status: watch::Receiver<Status>,
    /// Asks the client's task to check that the server still answers.
    doubt: Arc<Notify>,
    pub(crate) started: Instant,
}

enum Status {
    Connecting,
    /// The client is still connecting, but no request should wait for it any longer.
    Overdue,
    Open,
    Failed(Error),
}

impl SingleUseClient {
    /// Starts to connect with `config`, and with the timeouts and the resolver of `model`. The
    /// attempt is overdue after `timeout`, but continues.
    pub(crate) fn start(config: Config, model: &Client, timeout: Duration, on: &Handle) -> Self {
        // Without a reconnect policy, fred would otherwise make no attempt at all.
        let config = Config { fail_fast: true, ..config };
        let mut connection = model.connection_config().clone();
        // Each command is sent at most once.
        connection.max_command_attempts = 1;
        connection.max_redirections = 0;
        // A full buffer would refuse requests.
        connection.max_command_buffer_len = 0;
        // A worker's request timeout can equal this limit. Let the request time out first, because
        // the `PING` of `end_if_silent` then restarts fred's timer. Otherwise a brief stall would
        // need a new connection, which can reach a wrong sentinel.
        if config.server.is_sentinel() {
            let limit = &mut connection.unresponsive.max_timeout;
            *limit = limit.map(|limit| limit.saturating_add(limit / 4));
        }
        // Leave out the model's `PerformanceConfig`. Its timeout for commands would start a timer
        // in the request's task, which panics outside Tokio.
        let fred = Client::new(config, None, Some(connection), None);
        let (sender, status) = watch::channel(Status::Connecting);
        let doubt = Arc::new(Notify::new());
        on.spawn(drive(fred.clone(), model.clone(), timeout, sender, Arc::clone(&doubt)));
        Self { fred, status, doubt, started: Instant::now() }
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(*self.status.borrow(), Status::Open) && !self.has_ended()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.status.has_changed().is_err() || self.failure().is_some()
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        match &*self.status.borrow() {
            Status::Failed(error) => Some(error.clone()),
            _ => None,
        }
    }

    /// Ends the client, unless the server answers a `PING` within [`SILENCE_LIMIT`].
    pub(crate) fn end_if_silent(&self) {
        self.doubt.notify_one();
    }

    /// Waits until the attempt has succeeded or failed.
    pub(crate) async fn opened(&self) -> Result<(), Error> {
        self.reach(|status| matches!(status, Status::Open | Status::Failed(_))).await
    }

    /// Like [`opened`](Self::opened), but also fails once the attempt is overdue.
    pub(crate) async fn opened_in_time(&self) -> Result<(), Error> {
        self.reach(|status| !matches!(status, Status::Connecting)).await
    }

    /// Waits until the status is reached, or the client has ended.
    async fn reach(&self, is_reached: fn(&Status) -> bool) -> Result<(), Error> {
        match self.status.clone().wait_for(is_reached).await.as_deref() {
            Ok(Status::Open) => Ok(()),
            Ok(Status::Failed(error)) => Err(error.clone()),
            Ok(_) => Err(Error::new(ErrorKind::Timeout, "Connecting timed out.")),
            Err(_) => Err(Error::new(ErrorKind::Canceled, "The Tokio runtime has shut down.")),
        }
    }

    /// Sends a command for `key`. A frame, including an error frame, is the server's reply. An
    /// `Err` comes from the client.
    pub(crate) async fn send(
        &self,
        command: &'static str,
        key: &str,
        words: Vec<Value>,
    ) -> Result<Resp3Frame, Error> {
        // A custom command is routed correctly only if it has an explicit hash slot.
        let slot = ClusterHash::Custom(redis_keyslot(key.as_bytes()));
        let command = CustomCommand::new_static(command, slot, false);
        tokio::select! {
            biased;
            reply = self.fred.custom_raw(command, words) => reply,
            // A client that has ended still accepts commands, but never answers them.
            _ = self.reach(|_| false) => Err(Error::new(ErrorKind::IO, "Connection closed.")),
        }
    }
}

/// Runs the client until it ends, or its [`SingleUseClient`] is dropped.
async fn drive(
    client: Client,
    model: Client,
    timeout: Duration,
    status: watch::Sender<Status>,
    doubt: Arc<Notify>,
) {
    // With another resolver, the same name could lead to another server, where workers would form a
    // second group. The service may call `set_resolver` after it has created the registry, so copy
    // the resolver for each client. fred has no documented way to read it.
    client.inner().set_resolver(model.inner().get_resolver().await).await;
    // Listen for the result before the attempt begins, which may be on another thread.
    let mut connected = Box::pin(client.wait_for_connect().fuse());
    _ = (&mut connected).now_or_never();
    let mut overdue = Box::pin(sleep(timeout).fuse());
    let mut silence = Box::pin(wait_for_silence(&client, &doubt));
    let mut task = AbortOnDrop(client.connect());
    loop {
        let is_connecting = matches!(*status.borrow(), Status::Connecting);
        let next = tokio::select! {
            biased;
            () = status.closed() => break,
            () = &mut silence => break,
            result = &mut connected => result.map_or_else(Status::Failed, |()| Status::Open),
            () = &mut overdue, if is_connecting => Status::Overdue,
            ended = &mut task.0 => {
                if let Err(panic) = ended && panic.is_panic() {
                    let error = Error::new(ErrorKind::Config, panic.to_string());
                    _ = status.send(Status::Failed(error));
                }
                return;
            }
        };
        _ = status.send(next);
    }
    // An abort skips fred's clean-up, so its task that refreshes credentials would run for ever.
    // `quit` would stop that task only while it sleeps, and not while it waits for a stalled
    // server. Await the client's task first, or it could still start a refresh.
    task.0.abort();
    _ = (&mut task.0).await;
    client.inner().abort_credential_refresh_task();
}

/// Sends a `PING` for each doubt, and returns once the server has not answered in time.
///
/// fred's `unresponsive.max_timeout` is not enough, because each command restarts its timer.
async fn wait_for_silence(client: &Client, doubt: &Notify) {
    loop {
        doubt.notified().await;
        let Ok(_) = timeout(SILENCE_LIMIT, client.ping::<Value>(None)).await else { return };
    }
}

#[cfg(test)]
mod tests {
    use fred::prelude::{Builder, Config};
    use n_and_i_test_support::Port;

    use super::*;

    #[tokio::test]
    async fn with_sentinels_a_request_times_out_before_an_equal_limit_for_an_unresponsive_server() {
        let second = Duration::from_secs(1);
        let config = Config::from_url("redis-sentinel://127.0.0.1?sentinelServiceName=a").unwrap();
        let mut builder = Builder::from_config(config.clone());
        builder.with_connection_config(|config| config.unresponsive.max_timeout = Some(second));
        // The test never yields to the runtime, so the client opens no socket.
        let client =
            SingleUseClient::start(config, &builder.build().unwrap(), second, &Handle::current());
        let limit = client.fred.connection_config().unresponsive.max_timeout;
        assert_eq!(limit, Some(second * 5 / 4));
    }

    /// A client can end after a request has borrowed it.
    #[tokio::test]
    async fn a_command_fails_if_the_client_has_ended() {
        let closed = Port::claim();
        let config = Config::from_url(&format!("redis://127.0.0.1:{}", closed.number())).unwrap();
        let model = Builder::from_config(config.clone()).build().unwrap();
        let minute = Duration::from_secs(60);
        let client = SingleUseClient::start(config, &model, minute, &Handle::current());
        client.opened().await.unwrap_err();
        let reply = timeout(minute, client.send("PING", "", Vec::new())).await;
        reply.expect("the command must not hang").unwrap_err();
    }
}
