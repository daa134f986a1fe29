//! Passes over a stray sentinel, if one address leads to several sentinels.
//!
//! A sentinel that has restarted from scratch can monitor an empty primary of its own. We cannot
//! refuse its answer, because a single sentinel for development gives the same one. So if a sentinel
//! knows no replica, connect again, in the hope of reaching one that does.

use std::sync::atomic::{AtomicU32, Ordering};

use super::sentinels::State;

/// If one of three sentinels is a stray, the first connection and this many more all lead to it less
/// than once in a million times.
const MAX_REDIALS: u32 = 12;

/// Counts the connections that were given up since a sentinel last knew a replica.
///
/// The count outlasts a cancelled attempt. Otherwise a worker whose primary has no replica would
/// never connect, if all those connections take longer than one request may.
pub(super) struct Redials {
    limit: u32,
    count: AtomicU32,
}

impl Redials {
    /// A URL with several addresses needs none, because its sentinels outvote a stray.
    pub(super) fn new(addresses: usize) -> Self {
        Self { limit: if addresses == 1 { MAX_REDIALS } else { 0 }, count: AtomicU32::new(0) }
    }

    /// Records a sentinel's state, and returns whether that sentinel knows a replica.
    pub(super) fn record(&self, state: &State) -> bool {
        let knows_replica = state.get("num-slaves").is_none_or(|count| count != "0");
        if knows_replica {
            self.count.store(0, Ordering::Relaxed);
        }
        knows_replica
    }

    /// Returns whether to give up the new connection on which a sentinel has reported `state`.
    pub(super) fn should_redial(&self, state: &State) -> bool {
        let next = |count| (count < self.limit).then_some(count + 1);
        !self.record(state)
            && self.count.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}
