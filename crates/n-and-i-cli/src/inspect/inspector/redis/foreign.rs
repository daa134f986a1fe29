//! Finds workers of another implementation that count under the name of a partitioned group.
//!
//! They use only the counters of the pairs protocol and ignore the lease table, so both sides own
//! every task.

use std::collections::BTreeSet;

use n_and_i::{Group, Terms, scripts};
use redis::RedisResult;
use redis::aio::MultiplexedConnection;

use super::{BOUNDED_SCAN, optional, scan_keys};
use crate::inspect::finding::Finding;

/// Returns a finding if the open interval or the one before has a counter.
///
/// An older counter proves nothing: our own workers leave some behind when a group changes from
/// pairs to partitions, which takes two silent intervals.
pub(super) async fn find(
    connection: &mut MultiplexedConnection,
    scan: &CounterScan,
    group: &Group,
    terms: Terms,
    now_millis: u64,
) -> RedisResult<Option<Finding>> {
    let open = now_millis / terms.interval_millis().max(1);
    let mut intervals = BTreeSet::from([open.saturating_sub(1), open]);
    // Only a scan finds the counters of another interval length.
    let keys = scan.keys(connection, group.tag()).await;
    let scanned = keys.iter().filter_map(|key| key.strip_prefix(group.tag())?.parse::<u64>().ok());
    intervals.extend(scanned.filter(|&interval| is_recent(interval, now_millis)));

    for interval in intervals.into_iter().rev() {
        let key = scripts::counter_key(group, interval);
        // Discard the note about a refused `GET`. Either the key has another type and is no
        // counter, or the ACL denies `GET`, which the snapshot has already noted.
        let value: Option<Option<Vec<u8>>> =
            optional(connection, &["GET", &key], &mut Vec::new()).await?;
        if value.flatten().is_some_and(|value| is_count(&value)) {
            return Ok(Some(Finding::new(
                format!(
                    "workers of another implementation count in {key}, but the group shares by partitions: \
                     both own every task"
                ),
                "stop those workers, or let all workers share by pairs. If they do other work, give them another \
                 name or prefix",
            )));
        }
    }
    Ok(None)
}

/// Whether snapshots scan for counters of another interval length.
#[derive(Debug)]
pub(super) enum CounterScan {
    PerSnapshot,
    /// For `--list`, which takes a snapshot of every group and prints findings only for one
    /// that it cannot read.
    Never,
}

impl CounterScan {
    /// Returns the keys that may be counters of the group with this tag, or none if the ACL denies
    /// `SCAN`.
    async fn keys(&self, connection: &mut MultiplexedConnection, tag: &str) -> Vec<String> {
        if let Self::Never = self {
            return Vec::new();
        }
        let pattern = format!("{}[0-9]*", escape_glob(tag));
        scan_keys(connection, &pattern, BOUNDED_SCAN).await.unwrap_or_default()
    }
}

/// Returns whether `interval` is the open interval or the one before.
///
/// The other workers' interval length is unknown. But an interval's number is the time divided by
/// the length, so the length is estimated as the time divided by the number.
fn is_recent(interval: u64, now_millis: u64) -> bool {
    let Some(mut length) = now_millis.checked_div(interval) else { return false };
    // For intervals of several minutes and more, the estimate is too coarse: even an old counter
    // fits some length in milliseconds. So assume that the length is a whole number of seconds.
    if length > interval / 4 {
        length -= length % 1_000;
    }
    now_millis.checked_div(length).is_some_and(|open| open - interval <= 1)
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

    #[test]
    fn only_the_last_two_intervals_are_recent() {
        let now = 1_800_000_012_345;
        for length in [100, 5_000, 60_000, 3_600_000] {
            let recent = [0, 1, 2, 3].map(|age| is_recent(now / length - age, now));
            assert_eq!(recent, [true, true, false, false], "{length} ms");
        }
        assert!(!is_recent(0, now) && !is_recent(u64::MAX, now));
    }
}
