//! Tells a dead connection from a busy server, after a request has timed out.
//!
//! After a reconnect, fred resends the service's commands in flight. A busy server has them
//! already, and would run them twice. So the client is reconnected only if it stays silent while a
//! new connection does not.

use std::sync::Arc;
use std::time::Duration;

use fred::interfaces::ClientLike;
use fred::types::config::Options;
use fred::types::{ClusterHash, CustomCommand, Value};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use crate::connections::Connection;
use crate::probe::{Probe, ProbeError};

/// How long the client may stay silent after a new connection has been accepted or refused.
const GRACE: Duration = Duration::from_secs(3);
/// Bounds the concurrent attempts where fred has no timeout, as for a credential provider.
const LONGEST_ATTEMPT: Duration = Duration::from_secs(30);

/// Returns whether the connection that serves this hash slot should be given up.
pub(crate) async fn is_dead(connection: &Arc<Connection>, slot: u16) -> bool {
    let options = Options {
        max_attempts: Some(1),
        // Overrides the client's default with no timeout.
        timeout: Some(Duration::ZERO),
        fail_fast: true,
        ..Options::default()
    };
    let client = connection.client().with_options(&options);
    let ping = CustomCommand::new_static("PING", ClusterHash::Custom(slot), false);
    tokio::select! {
        biased;
        // An error means that fred has closed the connection itself.
        _ = client.custom_raw(ping, Vec::<Value>::new()) => false,
        is_over = grace_period(connection) => is_over,
    }
}

/// Waits until a new connection is accepted or refused, and then for [`GRACE`]. Returns `false` if
/// the registry was dropped first.
async fn grace_period(connection: &Arc<Connection>) -> bool {
    // The attempts overlap. One that began in an outage may hang until fred's timeout, and a
    // shorter timeout would never be enough where connecting is slow.
    let mut attempts = FuturesUnordered::new();
    let mut next_attempt = Instant::now();
    let accepted = loop {
        tokio::select! {
            () = sleep_until(next_attempt) => {
                // If this task holds the last reference, the registry has been dropped. Without
                // this check, it would keep connecting for as long as the server is away.
                if Arc::strong_count(connection) == 1 {
                    return false;
                }
                attempts.push(Probe::connect_within(connection, LONGEST_ATTEMPT));
                next_attempt = Instant::now() + GRACE / 2;
            }
            Some(attempt) = attempts.next() => match attempt {
                Ok(probe) => break Some(Arc::new(probe)),
                Err(ProbeError::Refused) => break None,
                Err(ProbeError::Inconclusive) => {}
            },
        }
    };
    drop(attempts);
    let deadline = Instant::now() + GRACE;
    if let Some(probe) = &accepted {
        connection.stand_in.offer(probe).await;
    }
    sleep_until(deadline).await;
    true
}
