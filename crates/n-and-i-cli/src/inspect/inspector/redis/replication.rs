//! Reads the settings for replication and failover from a primary and its sentinels.

use std::collections::HashMap;
use std::str::FromStr;
use std::time::{Duration, Instant};

use n_and_i_redis::Locator;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, InfoDict, RedisResult};

use super::optional;
use crate::inspect::inspector::split_brain::{Replication, Sentinel};
use crate::inspect::inspector::trial::RESULT_TTL;

/// The timeout for asking a sentinel. It is shorter than that for a Redis server, because one
/// frozen sentinel delays the whole report.
const SENTINEL_TIMEOUT: Duration = Duration::from_secs(1);

const SETTINGS_UNCHECKED: &str = "the values of the failover settings: run inspect as an administrator, or \
                                  look them up in the provider's settings. Do not allow workers CONFIG GET, \
                                  which reveals passwords";
const REPLICAS_UNCHECKED: &str = "the replicas' settings: each needs the primary's min-replicas-to-write and \
                                  min-replicas-max-lag, because Redis does not replicate settings";

/// Caches the sentinels' answers, because asking them opens a new connection to each sentinel.
#[derive(Debug, Default)]
pub(super) struct SentinelCache {
    read_at: Option<Instant>,
    sentinels: Vec<Sentinel>,
    notes: Vec<String>,
}

impl SentinelCache {
    /// Returns the sentinels that have answered, and adds a note for each that has not.
    pub(super) async fn get(
        &mut self,
        locator: &Locator,
        notes: &mut Vec<String>,
    ) -> Vec<Sentinel> {
        if self.read_at.is_none_or(|read_at| read_at.elapsed() >= RESULT_TTL) {
            *self = Self::ask(locator).await;
        }
        notes.extend_from_slice(&self.notes);
        self.sentinels.clone()
    }

    async fn ask(locator: &Locator) -> Self {
        let timeouts = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(SENTINEL_TIMEOUT))
            .set_response_timeout(Some(SENTINEL_TIMEOUT));
        let mut sentinels = Vec::new();
        let mut notes = Vec::new();
        for (address, state) in locator.sentinel_states(&timeouts).await {
            match state {
                Ok(state) => sentinels.extend(parse_sentinel(address, &state)),
                Err(error) => notes.push(format!("sentinel {address}: {error}")),
            }
        }
        Self { read_at: Some(Instant::now()), sentinels, notes }
    }
}

/// Parses the reply to `SENTINEL MASTER`.
fn parse_sentinel(address: String, state: &HashMap<String, String>) -> Option<Sentinel> {
    Some(Sentinel {
        address,
        service: state.get("name")?.clone(),
        down_after: state.get("down-after-milliseconds")?.parse().ok()?,
        replicas: state.get("num-slaves")?.parse().ok()?,
    })
}

/// Reads the server's settings, if it is a primary that has or needs replicas.
pub(super) async fn read(
    connection: &mut MultiplexedConnection,
    info: &InfoDict,
    sentinels: Vec<Sentinel>,
    notes: &mut Vec<String>,
) -> RedisResult<Replication> {
    let mut replication = Replication::from_info(info);
    if info.get::<String>("role").as_deref() != Some("master") {
        return Ok(replication);
    }
    let is_cluster = info.get::<u64>("cluster_enabled") == Some(1);
    let known_replicas = if is_cluster {
        count_cluster_replicas(connection, notes).await?
    } else {
        sentinels.iter().map(|sentinel| sentinel.replicas).max()
    };
    replication.replicas = replication.replicas.max(known_replicas.unwrap_or(0));
    replication.sentinels = sentinels;
    if !replication.is_used() {
        return Ok(replication);
    }

    replication.min_replicas = setting(connection, "min-replicas-to-write", notes).await?;
    // One note about a denied `CONFIG` is enough.
    if replication.min_replicas.is_some() {
        replication.max_lag = setting(connection, "min-replicas-max-lag", notes).await?;
        if is_cluster {
            replication.node_timeout = setting(connection, "cluster-node-timeout", notes).await?;
            replication.can_replicas_migrate = can_replicas_migrate(connection, notes).await?;
        }
    } else {
        notes.push(SETTINGS_UNCHECKED.to_owned());
    }
    if !is_cluster && replication.sentinels.is_empty() {
        notes.push("how soon a failover starts: use a redis+sentinel:// URL to check".to_owned());
    }
    notes.push(REPLICAS_UNCHECKED.to_owned());
    Ok(replication)
}

async fn can_replicas_migrate(
    connection: &mut MultiplexedConnection,
    notes: &mut Vec<String>,
) -> RedisResult<bool> {
    let allowed = setting::<String>(connection, "cluster-allow-replica-migration", notes).await?;
    if allowed.as_deref() != Some("yes") {
        return Ok(false);
    }
    let cluster = optional::<InfoDict>(connection, &["CLUSTER", "INFO"], notes).await?;
    let shards = cluster.and_then(|cluster| cluster.get::<u64>("cluster_size"));
    Ok(shards.is_some_and(|shards| shards > 1))
}

async fn setting<T: FromStr>(
    connection: &mut MultiplexedConnection,
    name: &str,
    notes: &mut Vec<String>,
) -> RedisResult<Option<T>> {
    let reply: Option<HashMap<String, String>> =
        optional(connection, &["CONFIG", "GET", name], notes).await?;
    Ok(reply.and_then(|reply| reply.get(name)?.parse().ok()))
}

/// Counts this node's replicas, including those that have failed.
async fn count_cluster_replicas(
    connection: &mut MultiplexedConnection,
    notes: &mut Vec<String>,
) -> RedisResult<Option<u64>> {
    let Some(id) = optional::<String>(connection, &["CLUSTER", "MYID"], notes).await? else {
        return Ok(None);
    };
    let replicas: Option<Vec<String>> =
        optional(connection, &["CLUSTER", "REPLICAS", &id], notes).await?;
    Ok(replicas.map(|replicas| replicas.len() as u64))
}

#[cfg(test)]
mod tests {
    use n_and_i_core_support::damage::search;

    use super::*;

    fn sentinel(text: &str) -> Option<Sentinel> {
        let mut words = text.split(' ').map(str::to_owned);
        let state = std::iter::from_fn(|| words.next().zip(words.next())).collect();
        parse_sentinel("one:26379".to_owned(), &state)
    }

    #[test]
    fn every_finding_from_damaged_replication_settings_has_a_remedy() {
        let valid = "name feeds down-after-milliseconds 30000 num-slaves 2";
        assert_eq!(sentinel(valid).unwrap().down_after, 30_000);
        search(|damage| {
            let Some(sentinel) = sentinel(&damage.text(valid)) else { return };
            let replication = Replication {
                replicas: sentinel.replicas,
                needs_replicas: damage.random.one_in(2),
                min_replicas: damage.text("1").parse().ok(),
                max_lag: damage.text("10").parse().ok(),
                sentinels: vec![sentinel],
                ..Replication::default()
            };
            assert!(replication.findings().iter().all(|found| !found.remedy.is_empty()));
            assert!(replication.lag_note().is_none() || replication.max_lag.is_none());
        });
    }
}
