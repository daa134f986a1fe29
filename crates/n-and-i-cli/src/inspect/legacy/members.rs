//! Computes each worker's partitions from its index.

use n_and_i::{Pair, Share};

use crate::inspect::group::{Closed, State};
use crate::inspect::pairs::counters::Guard;
use crate::inspect::report::Member;

/// Lists the workers. Their partitions are known only if the group has settled.
pub(in crate::inspect) fn members(
    guard: &Guard,
    now: u64,
    state: State,
    closed: &[Closed],
    workers: Vec<(u32, u64, String)>,
) -> Vec<Member> {
    let count = closed.last().and_then(|closed| u32::try_from(closed.count).ok()).unwrap_or(0);
    let mut members: Vec<_> = workers
        .into_iter()
        .map(|(place, since, name)| {
            let index = if state == State::Settled { place.checked_sub(1) } else { None };
            let pair = index.and_then(|index| Pair::new(index, count));
            let partitions = pair.zip(guard.partitions).map(|(pair, partitions)| {
                n_and_i::partitions_of(Share::new(pair, pair), partitions)
            });
            let for_ms = (now / 1000).saturating_sub(since.saturating_mul(guard.length));
            Member { place, name, for_ms: Some(for_ms), partitions, ..Member::default() }
        })
        .collect();
    members.sort_unstable_by_key(|member| member.place);
    members
}
