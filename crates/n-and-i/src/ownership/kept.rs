//! Tracks in-memory state that was not yet saved when its lease expired.
//!
//! `Shards` holds the user's state for each partition in memory, and keeps it if the lease expires
//! before it is saved. Saving it later could overwrite another owner's newer data. So such a *late
//! save* is allowed only if [`Continuity`] proves that no other worker has owned the partition.
//!
//! The worker does not know the state's type, so it tracks only a [`Claim`] that stands for the
//! state. As soon as the proof has become impossible, the worker reports the state as lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use n_and_i_core::Instant;

use super::continuity::Continuity;

/// How many intervals a claim waits for the worker to regain its partition. The registry's lease
/// table expires if it gets no request for this long, and can then no longer prove that the
/// partition had no other owner.
const KEPT_INTERVALS: u32 = 6;
/// For how many intervals a claim prevents a rebalance from moving its partition.
///
/// The worker may need `KEPT_INTERVALS` to regain the partition, and the partition's next task gets
/// the same time again to begin the late save. There must be a limit, because the partition serves
/// nothing in the meantime. Without one, a worker whose task keeps failing before the save would
/// keep the partition for ever.
const PINNED_INTERVALS: u32 = 2 * KEPT_INTERVALS;

/// Stands for one partition's unsaved state, which is waiting for a late save.
pub(crate) struct Claim {
    pub(crate) partition: i32,
    /// The fencing token under which the state was served. It is logged if the state is lost.
    pub(crate) token: i64,
    /// The time until which the state's own lease kept other workers out. A late save needs proof
    /// that the partition has had no other owner since then.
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

    /// Returns whether a late save is still possible. That requires that the registry's answers
    /// show no other owner, and that the worker has regained the partition or may still regain it.
    ///
    /// `leased` holds the partitions of the live lease, in ascending order.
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
