//! Implements `FredRegistry::connect`: opens a client of the registry's own, and retries while
//! Redis is unavailable.

mod error;
mod own_client;
mod url;

use std::time::Duration;

use fred::clients::Client;
use fred::error::{Error, ErrorKind};
use fred::interfaces::ClientLike;
use fred::types::config::Options;
use fred::types::{ClusterHash, CustomCommand, Resp3Frame};
use fred::util::redis_keyslot;
use futures_util::future::join;
use n_and_i::redis_url::startup::{ANY_KEY, RETRY_DELAY, Waiting, is_about_the_key};
use tokio::runtime::Handle;

pub use self::error::ConnectError;
use self::error::Failure;
pub(crate) use self::own_client::OwnClient;
use self::own_client::{ClientTask, RuntimeThread};
use self::url::ParsedUrl;
use crate::connections::Connections;
use crate::runtime::ClientRuntime;

/// How long the test script may take.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn connect(url: &str) -> Result<Connections, ConnectError> {
    let url = ParsedUrl::parse(url)?;
    let no_runtime = |cause: String| ConnectError::Unreachable {
        address: url.address.clone(),
        source: Error::new(ErrorKind::IO, cause),
    };
    let (handle, thread) = if let Ok(handle) = Handle::try_current() {
        (handle, None)
    } else {
        let started = RuntimeThread::start()
            .map_err(|error| no_runtime(format!("cannot start a thread for fred: {error}")))?;
        (started.handle.clone(), Some(started))
    };
    let runtime = ClientRuntime::from(handle);
    let mut waiting = Waiting::default();
    let mut delay = Duration::ZERO;
    loop {
        let attempt = runtime.run(Box::pin(attempt(url.new_client(), delay))).await;
        match attempt.map_err(|error| no_runtime(error.to_string()))? {
            Ok((connections, task)) => return Ok(connections.owning(OwnClient::new(task, thread))),
            Err(Failure::Transient(cause)) => waiting.warn(&url.address, cause),
            Err(Failure::Refused(source)) => {
                return Err(ConnectError::Refused { address: url.address, source });
            }
            Err(Failure::Unreachable(source)) => {
                return Err(ConnectError::Unreachable { address: url.address, source });
            }
        }
        delay = RETRY_DELAY;
    }
}

/// After `delay`, makes one attempt to connect and to run the test script. This must run on Tokio.
async fn attempt(client: Client, delay: Duration) -> Result<(Connections, ClientTask), Failure> {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let connections = Connections::exclusive(client.clone());
    // `join` polls in this order. So we listen for the result before the attempt begins, which may
    // be on another thread.
    let (connected, task) =
        join(client.wait_for_connect(), async { ClientTask::spawn(client.clone()) }).await;
    let checked = match connected {
        Ok(()) => run_script(&client).await,
        Err(error) => Err(error),
    };
    match checked {
        Ok(()) => Ok((connections, task)),
        Err(error) => {
            drop(task);
            Err(Failure::of(error, &client.client_config().server).await)
        }
    }
}

/// Runs a script that does nothing, to check that the user may run scripts.
async fn run_script(client: &Client) -> Result<(), Error> {
    let options = Options {
        max_attempts: Some(1),
        timeout: Some(SCRIPT_TIMEOUT),
        fail_fast: true,
        ..Options::default()
    };
    let slot = ClusterHash::Custom(redis_keyslot(ANY_KEY.as_bytes()));
    let eval = CustomCommand::new_static("EVAL", slot, false);
    match client.with_options(&options).custom_raw(eval, vec!["return 1", "1", ANY_KEY]).await? {
        Resp3Frame::SimpleError { data, .. } if !is_about_the_key(&data) => {
            Err(Error::new(ErrorKind::Unknown, data.to_string()))
        }
        _ => Ok(()),
    }
}
