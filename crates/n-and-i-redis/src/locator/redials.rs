//! Passes over a stray sentinel, if one address leads to several sentinels.
//!
//! A sentinel that has restarted from scratch can monitor an empty primary of its own. We cannot
//! refuse its answer for good, because a single sentinel for development gives the same one. So do
//! the first pod of a deployment, and a sentinel right after `SENTINEL RESET`. Instead, if a
//! sentinel knows no replica, we *redial*: we close the connection and open another, which may lead
//! to a sentinel that knows one.
//!
//! Only an answer uses up a redial. A connection that fails or times out is no reason to use an
//! earlier answer, or a process that is short of CPU would follow the stray.
//!
//! These signs of a stray do not work:
//!
//! - `num-other-sentinels`. A stray at its old address still hears from its peers.
//! - `PUBSUB NUMSUB` on the server that the sentinel names. An ACL can deny that command.

use std::sync::atomic::{AtomicU32, Ordering};

use super::sentinels::State;

/// Suppose that each connection leads to one of three sentinels at random. Then the first
/// connection and all redials lead to the stray less than once in a million times.
const MAX_REDIALS: u32 = 12;

/// Counts the redials of votes and links since a sentinel last reported a replica.
///
/// The count outlasts a vote, also a cancelled one. Otherwise a worker whose primary has no replica
/// would never connect, if all those connections together take longer than one request may.
pub(super) struct Redials {
    limit: u32,
    count: AtomicU32,
}

impl Redials {
    /// `addresses` is the number of addresses in the URL. If there are several, no redial is
    /// allowed, because the other sentinels outvote a stray.
    pub(super) fn new(addresses: usize) -> Self {
        let limit = if addresses == 1 { MAX_REDIALS } else { 0 };
        Self { limit, count: AtomicU32::new(0) }
    }

    /// Resets the count if the sentinel that has reported `state` knows a replica.
    pub(super) fn record(&self, state: &State) {
        if knows_replica(state) {
            self.count.store(0, Ordering::Relaxed);
        }
    }

    /// Allows no redial until a sentinel reports a replica.
    pub(super) fn suspend(&self) {
        self.count.store(self.limit, Ordering::Relaxed);
    }

    /// Returns whether a redial was made or suspended since a sentinel last reported a replica. Some
    /// sentinel has then known the service's name.
    pub(super) fn have_begun(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// [Records](Self::record) the first state on a new connection. Returns whether to replace that
    /// connection, and counts the redial if so.
    pub(super) fn should_redial(&self, state: &State) -> bool {
        self.record(state);
        let next = |count| (count < self.limit).then_some(count + 1);
        !knows_replica(state)
            && self.count.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

/// A sentinel that omits the number gives no reason for doubt.
fn knows_replica(state: &State) -> bool {
    state.get("num-slaves").is_none_or(|count| count != "0")
}
