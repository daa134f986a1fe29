//! A group's state and the history of its size, for all protocols.
//!
//! The server's time is divided into numbered intervals. The current one is *open*: workers may
//! still register in it. Earlier ones are *closed*, and their counts are final.

use std::collections::BTreeMap;

use serde::Serialize;

/// The maximum number of closed intervals in a report.
const HISTORY_LENGTH: u64 = 100;
/// The number of closed intervals that determine the state.
pub(super) const RECENT: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Absent,
    Starting,
    Settled,
    Changing,
    Flapping,
    /// The group has moved elsewhere. All that is left here is a guard, which is a placeholder
    /// group that keeps old workers out.
    Moved,
}

/// The current interval, which still accepts registrations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Open {
    pub(super) interval: u64,
    /// How many workers have registered so far.
    pub(super) count: u64,
    /// Whether leases may be based on the previous interval's count. `None` until a worker has
    /// registered in this interval.
    pub(super) rests: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(super) struct Closed {
    pub(super) interval: u64,
    pub(super) count: u64,
}

/// The worker counts of the intervals that `inspect` has seen since it started.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The interval length in milliseconds.
    length: u64,
    counts: BTreeMap<u64, u64>,
}

impl History {
    /// Records the `known` worker count of each interval, and returns the consecutive closed
    /// intervals before the `open` one, oldest first.
    ///
    /// The last count that was recorded for an interval while it was open becomes its final count.
    pub(super) fn record(
        &mut self,
        length: u64,
        open: u64,
        known: impl Iterator<Item = (u64, u64)>,
    ) -> Vec<Closed> {
        if length != self.length {
            *self = Self { length, ..Self::default() };
        }
        self.counts.extend(known);
        self.counts
            .retain(|interval, _| (open.saturating_sub(HISTORY_LENGTH)..=open).contains(interval));
        let latest = (0..open).rev().map_while(|interval| {
            self.counts.get(&interval).map(|&count| Closed { interval, count })
        });
        let mut closed: Vec<_> = latest.collect();
        closed.reverse();
        closed
    }
}

/// Whether the count went up and down and up again, or the other way round.
pub(super) fn is_flapping(closed: &[Closed]) -> bool {
    let recent = &closed[closed.len().saturating_sub(RECENT)..];
    let mut steps: Vec<_> = recent.windows(2).map(|two| two[1].count.cmp(&two[0].count)).collect();
    steps.retain(|step| step.is_ne());
    steps.dedup();
    steps.len() >= 3
}

/// Formats sorted numbers as ranges, such as `0-4,7`.
pub(super) fn format_ranges(numbers: &[i32]) -> String {
    let rows = numbers.chunk_by(|one, next| one + 1 == *next).map(|row| match row {
        [one] => one.to_string(),
        _ => format!("{}-{}", row[0], row[row.len() - 1]),
    });
    rows.collect::<Vec<_>>().join(",")
}

/// Formats a count with its noun, such as `1 worker` or `3 workers`.
pub(super) fn format_count(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

/// Formats the first three names in alphabetical order, and counts the rest, as in
/// `a, b, c and 2 more`.
pub(super) fn format_names(mut names: Vec<String>) -> String {
    const NAMED: usize = 3;
    names.sort();
    let others = names.len().saturating_sub(NAMED);
    names.truncate(NAMED);
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    format!("{}{more}", names.join(", "))
}
