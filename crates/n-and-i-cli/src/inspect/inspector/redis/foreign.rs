//! Finds workers of another implementation that count under the group's name, but outside the
//! group.
//!
//! They use only the counters of the pairs protocol. So they ignore a lease table, and the counters
//! of pairs at another interval. Either way, both sides own every task.

use std::collections::BTreeSet;
use std::time::Duration;

use n_and_i::{Group, Terms, scripts};
use redis::RedisResult;
use redis::aio::MultiplexedConnection;
use tokio::time::Instant;

use super::{BOUNDED_SCAN, ScannedKeys, is_server_error, optional, scan_keys};
use crate::inspect::finding::Finding;

/// How many intervals Redis keeps a counter of ours.
const KEPT_INTERVALS: u64 = 3;

/// Returns a finding if such workers have counted in their open interval or the one before.
///
/// An older counter proves nothing: our own workers leave some behind in a change of parameters,
/// which takes at least two silent intervals.
pub(super) async fn find(
    connection: &mut MultiplexedConnection,
    scan: &mut CounterScan,
    group: &Group,
    terms: Terms,
    now_millis: u64,
) -> RedisResult<Option<Finding>> {
    let own = terms.interval_millis().max(1);
    // Counters at the group's own interval need no scan. With pairs, they are the group's own.
    let beside_partitions = terms.partitions().map(|_| own);
    let scanned = scan.found_length().filter(|&length| length != own);
    for length in beside_partitions.into_iter().chain(scanned) {
        if let Some(key) = recent_counter(connection, group, length, now_millis).await? {
            return Ok(Some(finding(&key, terms)));
        }
    }
    if !scan.is_due() {
        return Ok(None);
    }
    let key = scan.run(connection, group, own, now_millis).await?;
    Ok(key.map(|key| finding(&key, terms)))
}

fn finding(key: &str, terms: Terms) -> Finding {
    let (difference, agreement) = match terms.partitions() {
        Some(_) => ("the group shares by partitions", "let all workers share by pairs"),
        None => ("the group has another interval", "give all workers the same interval"),
    };
    Finding::new(
        format!(
            "workers of another implementation count in {key}, but {difference}: both own every task"
        ),
        format!(
            "stop those workers, or {agreement}. If they do other work, give them another name or prefix. If the \
             group's key was deleted or lost during a change of parameters, the counter may be left from your \
             own former workers: this finding then ends within two of their intervals"
        ),
    )
}

/// Returns the key of the open interval or the one before, at this length, if it has a counter.
async fn recent_counter(
    connection: &mut MultiplexedConnection,
    group: &Group,
    length: u64,
    now_millis: u64,
) -> RedisResult<Option<String>> {
    let open = now_millis / length;
    for interval in [open, open.saturating_sub(1)] {
        let key = scripts::counter_key(group, interval);
        // Discard the note about a refused `GET`. Either the key has another type and is no
        // counter, or the ACL denies `GET`, which the snapshot has already noted.
        let value: Option<Option<Vec<u8>>> =
            optional(connection, &["GET", &key], &mut Vec::new()).await?;
        if value.flatten().is_some_and(|value| is_count(&value)) {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// The search for counters of another interval length, which only a scan can find.
#[derive(Debug)]
pub(super) struct CounterScan {
    frequency: Frequency,
    latest: Option<Scanned>,
}

/// How often snapshots scan. A scan is expensive, and several snapshots are taken each second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Frequency {
    /// For `--list`, which takes a snapshot of every group and prints findings only for one that it
    /// cannot read.
    Never,
    Once,
    EachMinute,
}

#[derive(Debug)]
struct Scanned {
    at: Instant,
    /// The interval length, in milliseconds, of a counter that was found. Later snapshots look for
    /// counters of that length without a scan, so that the finding ends when its workers stop.
    length: Option<u64>,
    /// Why the scan may have missed counters.
    limit: Option<String>,
}

impl CounterScan {
    pub(super) fn new(frequency: Frequency) -> Self {
        Self { frequency, latest: None }
    }

    /// Returns the line for the skipped checks, if the latest scan has not seen all keys.
    pub(super) fn note(&self) -> Option<String> {
        let limit = self.latest.as_ref()?.limit.as_ref()?;
        Some(format!("workers of another implementation at another interval: {limit}"))
    }

    fn found_length(&self) -> Option<u64> {
        self.latest.as_ref()?.length
    }

    fn is_due(&self) -> bool {
        match (self.frequency, &self.latest) {
            (Frequency::Never, _) | (Frequency::Once, Some(_)) => false,
            (_, None) => true,
            (Frequency::EachMinute, Some(latest)) => latest.at.elapsed() >= Duration::from_mins(1),
        }
    }

    /// Scans, and returns the key of a recent counter. `own` is the length of the group's interval
    /// in milliseconds.
    async fn run(
        &mut self,
        connection: &mut MultiplexedConnection,
        group: &Group,
        own: u64,
        now_millis: u64,
    ) -> RedisResult<Option<String>> {
        let pattern = format!("{}[0-9]*", escape_glob(group.tag()));
        let (keys, limit) = match scan_keys(connection, &pattern, BOUNDED_SCAN).await {
            Ok(ScannedKeys { keys, is_complete: true }) => (keys, None),
            Ok(ScannedKeys { keys, .. }) => {
                (keys, Some("the search covers only some of the keys".to_owned()))
            }
            Err(error) => {
                // Remember the failure, so that not every snapshot waits for a scan that hangs.
                let limit = Some(format!("SCAN: {error}"));
                self.latest = Some(Scanned { at: Instant::now(), length: None, limit });
                return if is_server_error(&error) { Ok(None) } else { Err(error) };
            }
        };
        let intervals =
            keys.iter().filter_map(|key| key.strip_prefix(group.tag())?.parse::<u64>().ok());
        let lengths: BTreeSet<u64> = intervals
            .filter(|interval| interval.abs_diff(now_millis / own) > KEPT_INTERVALS)
            .filter_map(|interval| length_if_recent(interval, now_millis))
            .collect();
        // If a `GET` fails, the scan stays due, or its counters would go unreported.
        let mut found = None;
        for length in lengths {
            if let Some(key) = recent_counter(connection, group, length, now_millis).await? {
                found = Some((length, key));
                break;
            }
        }
        let (length, key) = found.unzip();
        self.latest = Some(Scanned { at: Instant::now(), length, limit });
        Ok(key)
    }
}

/// Returns the length of `interval` in milliseconds, if it is the open interval or the one before.
///
/// The other workers' interval length is unknown. But an interval's number is the time divided by
/// the length, so the length is estimated as the time divided by the number.
fn length_if_recent(interval: u64, now_millis: u64) -> Option<u64> {
    let mut length = now_millis.checked_div(interval)?;
    // For intervals of several minutes and more, the estimate is too coarse: even an old counter
    // fits some length in milliseconds. So assume that the length is a whole number of seconds.
    if length > interval / 4 {
        length -= length % 1_000;
    }
    let open = now_millis.checked_div(length)?;
    if open - interval <= 1 { Some(length) } else { None }
}

fn is_count(value: &[u8]) -> bool {
    str::from_utf8(value).is_ok_and(|text| text.parse::<u64>().is_ok())
}

/// Escapes every character, so that `MATCH` takes the text literally.
fn escape_glob(text: &str) -> String {
    text.chars().flat_map(|character| ['\\', character]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_scan_is_repeated_only_in_watch_mode_and_only_after_a_minute() {
        let scans = [Frequency::Once, Frequency::EachMinute].map(|frequency| {
            let latest = Some(Scanned { at: Instant::now(), length: None, limit: None });
            CounterScan { frequency, latest }
        });
        let are_due = || scans.each_ref().map(CounterScan::is_due);
        tokio::time::advance(Duration::from_secs(59)).await;
        assert_eq!(are_due(), [false, false]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(are_due(), [false, true]);
    }

    #[test]
    fn only_counters_of_the_last_two_intervals_count_as_recent() {
        let now = 1_800_000_012_345;
        for length in [100, 5_000, 60_000, 3_600_000] {
            let recent = [0, 1, 2, 3].map(|age| length_if_recent(now / length - age, now));
            assert_eq!(recent, [Some(length), Some(length), None, None], "{length} ms");
        }
        assert_eq!([0, u64::MAX].map(|interval| length_if_recent(interval, now)), [None, None]);
    }
}
