//! Finds the primary through sentinels.
//!
//! Any sentinel may be dead, frozen, or cut off and still naming a former primary. So each new
//! connection asks all sentinels at once, and believes the answer with the highest configuration
//! epoch, which grows with every failover. The named server must also confirm that it is a primary.
//! The sentinel client of redis-rs asks one sentinel after the other, and believes the first.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, ErrorKind};
use redis::{RedisConnectionInfo, RedisError, RedisResult, cmd};

use super::sentinel_url::SentinelUrl;
use super::{open, optional, sibling};
use crate::error::{self, ConnectError};
use crate::runtime::{limited, timeout};

/// How long to wait for a further sentinel once there is a usable answer. It is short because a
/// frozen sentinel adds it to every new connection, within the worker's timeout for one request.
const GRACE_PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Sentinels {
    pub(super) url: SentinelUrl,
    /// The configuration epoch of the answer that was believed last.
    epoch: AtomicU64,
}

/// The primary according to one sentinel.
struct Answer {
    epoch: u64,
    primary: ConnectionInfo,
}

impl Sentinels {
    pub(super) fn new(url: SentinelUrl) -> Self {
        Self { url, epoch: AtomicU64::new(0) }
    }

    /// Connects to the primary.
    pub(super) async fn connect(
        &self,
        config: &AsyncConnectionConfig,
    ) -> Result<MultiplexedConnection, ConnectError> {
        let primary = self.primary(config).await?;
        let opened = async {
            let mut connection = open(primary.clone(), config).await?;
            limited(check_role(&mut connection)).await?;
            Ok(connection)
        };
        opened.await.map_err(|error| ConnectError::at(primary.addr(), error))
    }

    /// Returns the primary's address, with the servers' credentials.
    pub(super) async fn primary(
        &self,
        config: &AsyncConnectionConfig,
    ) -> Result<ConnectionInfo, ConnectError> {
        let mut pending = FuturesUnordered::new();
        for sentinel in &self.url.sentinels {
            pending.push(async move { (sentinel, limited(self.ask(sentinel, config)).await) });
        }
        let mut answers = Vec::new();
        let mut failures = Vec::new();
        loop {
            let next = if self.believed(&answers).is_some() {
                timeout(GRACE_PERIOD, pending.next()).await.flatten()
            } else {
                pending.next().await
            };
            match next {
                Some((_, Ok(answer))) => answers.push(answer),
                Some((sentinel, Err(error))) => failures.push((sentinel.addr(), error)),
                None => break,
            }
        }
        if let Some(answer) = self.believed(&answers) {
            self.epoch.store(answer.epoch, Ordering::Relaxed);
            return Ok(answer.primary.clone());
        }
        if answers.is_empty()
            && let Some(error) = most_telling(failures)
        {
            return Err(error);
        }
        let outdated = unsettled("the sentinels that answer have missed a failover");
        Err(ConnectError::at(&self.url, outdated))
    }

    /// Returns the newest answer, unless it may lead back to a former primary.
    ///
    /// An epoch below the last one usually comes from a sentinel that has missed a failover. But
    /// sentinels that are set up again also start from 0, and refusing them would stop the worker
    /// for ever. A failover needs a majority, so a lower epoch is believed once a majority answers.
    fn believed<'a>(&self, answers: &'a [Answer]) -> Option<&'a Answer> {
        let newest = answers.iter().max_by_key(|answer| answer.epoch)?;
        let is_current = newest.epoch >= self.epoch.load(Ordering::Relaxed);
        let is_majority = answers.len() > self.url.sentinels.len() / 2;
        if is_current || is_majority { Some(newest) } else { None }
    }

    async fn ask(
        &self,
        sentinel: &ConnectionInfo,
        config: &AsyncConnectionConfig,
    ) -> RedisResult<Answer> {
        let mut connection = open_anonymously(sentinel, config).await?;
        authenticate(&mut connection, sentinel).await?;
        // During a failover, `MASTER` pairs the new epoch with the old address. So the address
        // comes from a second command, and is at least as new as the epoch.
        let service = &self.url.service;
        let state: HashMap<String, String> =
            cmd("SENTINEL").arg("MASTER").arg(service).query_async(&mut connection).await?;
        let (host, port): (String, u16) = cmd("SENTINEL")
            .arg("GET-MASTER-ADDR-BY-NAME")
            .arg(service)
            .query_async(&mut connection)
            .await?;
        let epoch = state.get("config-epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or(0);
        let address = sibling(sentinel.addr(), &host, port);
        let primary = sentinel.clone().set_addr(address);
        Ok(Answer { epoch, primary: primary.set_redis_settings(self.url.servers.clone()) })
    }
}

/// Fails if the server is a replica. It asks with `INFO`, which workers may run, unlike `ROLE`. If
/// that is denied too, a replica still gives itself away by refusing the first write.
async fn check_role(connection: &mut MultiplexedConnection) -> RedisResult<()> {
    let info = cmd("INFO").arg("replication").query_async::<String>(connection).await;
    if optional(info)?.is_some_and(|info| info.contains("role:slave")) {
        return Err(unsettled("the sentinels name this server, but it is a replica"));
    }
    Ok(())
}

/// Returns a transient error for a failover that is under way.
fn unsettled(message: &str) -> RedisError {
    io::Error::new(io::ErrorKind::HostUnreachable, message).into()
}

/// Picks the error to report when no sentinel names a primary.
///
/// A refusal shows a mistake in the URL, so it comes first. A transient error comes before an
/// unknown host, because one sentinel that comes back is enough.
fn most_telling(failures: Vec<(&ConnectionAddr, RedisError)>) -> Option<ConnectError> {
    let is_refusal =
        |error: &RedisError| error::line(error).is_some() && !error::is_transient(error);
    let (address, source) = failures
        .into_iter()
        .max_by_key(|(_, error)| (is_refusal(error), error::is_transient(error)))?;
    if is_refusal(&source) {
        return Some(ConnectError::SentinelRefused { address: address.to_string(), source });
    }
    Some(ConnectError::at(address, source))
}

/// Converts a server's error. If the server turns out to be a sentinel, says which URL to use.
pub(crate) async fn explain(
    server: &ConnectionInfo,
    error: RedisError,
    config: &AsyncConnectionConfig,
) -> ConnectError {
    // A sentinel knows neither `EVAL` nor `SELECT`, and may not know the servers' password.
    let is_password_wrong = error.kind() == ErrorKind::AuthenticationFailed;
    if !is_password_wrong && !error.to_string().contains("unknown command") {
        return ConnectError::at(server.addr(), error);
    }
    let info = Box::pin(limited(async {
        let mut connection = open_anonymously(server, config).await?;
        if !is_password_wrong {
            authenticate(&mut connection, server).await?;
        }
        cmd("INFO").arg("sentinel").query_async::<String>(&mut connection).await
    }));
    match info.await {
        Ok(info) if info.contains("sentinel_masters:") => {
            let address = server.addr().to_string();
            let is_tls = matches!(server.addr(), ConnectionAddr::TcpTls { .. });
            let scheme = if is_tls { "rediss" } else { "redis" };
            let service = only_service(&info).unwrap_or("SERVICE_NAME");
            let url = format!("{scheme}+sentinel://{address}/{service}");
            ConnectError::IsSentinel { address, url }
        }
        _ => ConnectError::at(server.addr(), error),
    }
}

/// Reads the service's name from `INFO sentinel`, unless the sentinel watches several.
fn only_service(info: &str) -> Option<&str> {
    if info.contains("master1:name=") {
        return None;
    }
    let (_, rest) = info.split_once("master0:name=")?;
    rest.split(',').next()
}

async fn open_anonymously(
    server: &ConnectionInfo,
    config: &AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    let anonymous = RedisConnectionInfo::default().set_skip_set_lib_name();
    open(server.clone().set_redis_settings(anonymous), config).await
}

/// Sends `AUTH` as an ordinary command. The client's own handshake reports every error reply as a
/// wrong password, even a transient one such as too many clients.
async fn authenticate(
    connection: &mut MultiplexedConnection,
    server: &ConnectionInfo,
) -> RedisResult<()> {
    let settings = server.redis_settings();
    let Some(password) = settings.password() else { return Ok(()) };
    cmd("AUTH").arg(settings.username()).arg(password).exec_async(connection).await
}
