//! The worker's account of state that outlived its lease unsaved.
//!
//! `Shards` holds the user's state for each partition in memory, and keeps it if the lease expires
//! before it is saved. It may then be saved only if [`Continuity`] proves that no other worker has
//! owned the partition, because the save could otherwise overwrite newer data. The worker does not
//! know the state's type, so it holds only a [`Claim`] for it. It reports the state as lost as soon
//! as that proof can no longer come.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use n_and_i_core::Instant;

use super::continuity::Continuity;

/// For how many intervals a claim waits for its partition to come back. A lease table expires after
/// this long without a request, and can then prove nothing.
const KEPT_INTERVALS: u32 = 6;
/// For how many intervals a claim keeps a rebalance from moving its partition. The partition may
/// take `KEPT_INTERVALS` to come back, and its next task gets as long again to reach the late save.
/// The partition serves nothing meanwhile, so a worker whose task keeps failing before the save
/// must not keep it for ever.
const PINNED_INTERVALS: u32 = 2 * KEPT_INTERVALS;

/// The claim of one partition's state to a late save.
pub(crate) struct Claim {
    pub(crate) partition: i32,
    /// The fencing token under which the state was served, for the log if the state is lost.
    pub(crate) token: i64,
    /// Until when the state's own lease kept other workers out. The proof must cover the time
    /// since.
    pub(crate) exclusive_until: Instant,
    is_settled: AtomicBool,
}

impl Claim {
    pub(crate) fn new(partition: i32, token: i64, exclusive_until: Instant) -> Arc<Self> {
        Arc::new(Self { partition, token, exclusive_until, is_settled: AtomicBool::new(false) })
    }

    /// Marks the claim as decided. Returns true only to the first caller, who must save the state
    /// or report it as lost.
    pub(crate) fn settle(&self) -> bool {
        !self.is_settled.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.is_settled.load(Ordering::Acquire)
    }

    /// Returns whether a rebalance must spare the partition, so that the late save can begin.
    pub(crate) fn pins(&self, now: Instant, interval: Duration) -> bool {
        !self.is_settled() && now < self.exclusive_until.saturating_add(interval * PINNED_INTERVALS)
    }

    /// Returns whether a late save is still possible: the registry's answers show no other owner,
    /// and the partition is back or may yet come back. `leased` are the partitions of the live
    /// lease, in ascending order.
    pub(crate) fn is_tenable(
        &self,
        now: Instant,
        interval: Duration,
        continuity: &Continuity,
        leased: &[i32],
    ) -> bool {
        let is_unbroken = continuity.is_unbroken_since(self.partition, self.exclusive_until);
        let is_back = leased.binary_search(&self.partition).is_ok();
        let may_come_back = now < self.exclusive_until.saturating_add(interval * KEPT_INTERVALS);
        is_unbroken && (is_back || may_come_back)
    }
}
