//! Finds workers of another implementation that count under the group's name, but outside the group.
//!
//! They use only the counters of the pairs protocol. So they ignore a lease table, and the counters
//! of pairs at another interval. Either way, both sides own every task.

use std::time::Duration;

use n_and_i::{Group, Terms, scripts};
use redis::RedisResult;
use redis::aio::MultiplexedConnection;
use tokio::time::Instant;

use super::{BOUNDED_SCAN, optional, scan_keys};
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
    let mut key = None;
    if terms.partitions().is_some() {
        // Counters at the group's own interval need no scan. With pairs, they are the group's own.
        let open = open_interval(terms, now_millis);
        key = first_counter(connection, group, [open, open.saturating_sub(1)]).await?;
    }
    if key.is_none() {
        key = scan.find(connection, group, terms, now_millis).await?;
    }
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

fn open_interval(terms: Terms, now_millis: u64) -> u64 {
    now_millis / terms.interval_millis().max(1)
}

/// Returns the key of the first of these intervals that has a counter.
async fn first_counter(
    connection: &mut MultiplexedConnection,
    group: &Group,
    intervals: impl IntoIterator<Item = u64>,
) -> RedisResult<Option<String>> {
    for interval in intervals {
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
    /// The group's parameters at that time. If they change, the result no longer applies.
    terms: Terms,
    key: Option<String>,
}

impl CounterScan {
    pub(super) fn new(frequency: Frequency) -> Self {
        Self { frequency, latest: None }
    }

    fn is_due(&self, terms: Terms) -> bool {
        let latest = self.latest.as_ref().filter(|latest| latest.terms == terms);
        match (self.frequency, latest) {
            (Frequency::Never, _) | (Frequency::Once, Some(_)) => false,
            (_, None) => true,
            (Frequency::EachMinute, Some(latest)) => latest.at.elapsed() >= Duration::from_mins(1),
        }
    }

    /// Returns the key of a counter that was recent at the latest scan. Finds none if the ACL denies
    /// `SCAN`.
    async fn find(
        &mut self,
        connection: &mut MultiplexedConnection,
        group: &Group,
        terms: Terms,
        now_millis: u64,
    ) -> RedisResult<Option<String>> {
        if self.is_due(terms) {
            let pattern = format!("{}[0-9]*", escape_glob(group.tag()));
            let keys = scan_keys(connection, &pattern, BOUNDED_SCAN).await.unwrap_or_default();
            let open = open_interval(terms, now_millis);
            let mut intervals: Vec<u64> =
                keys.iter().filter_map(|key| key.strip_prefix(group.tag())?.parse().ok()).collect();
            intervals.retain(|&interval| {
                let has_own_length = interval.abs_diff(open) <= KEPT_INTERVALS;
                !has_own_length && is_recent(interval, now_millis)
            });
            intervals.sort_unstable();
            let key = first_counter(connection, group, intervals.into_iter().rev()).await?;
            self.latest = Some(Scanned { at: Instant::now(), terms, key });
        }
        Ok(self.latest.as_ref().and_then(|latest| latest.key.clone()))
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

    #[tokio::test(start_paused = true)]
    async fn only_watching_repeats_the_scan_and_only_after_a_minute() {
        let terms = Terms::new(Duration::from_secs(5), None);
        let scans = [Frequency::Once, Frequency::EachMinute].map(|frequency| {
            let latest = Some(Scanned { at: Instant::now(), terms, key: None });
            CounterScan { frequency, latest }
        });
        let are_due = |terms| scans.each_ref().map(|scan| scan.is_due(terms));
        assert_eq!(are_due(Terms::new(Duration::from_secs(6), None)), [true, true]);
        tokio::time::advance(Duration::from_secs(59)).await;
        assert_eq!(are_due(terms), [false, false]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(are_due(terms), [false, true]);
    }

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
