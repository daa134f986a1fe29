//! Cooperative scheduling, so that a driver on the same thread can renew the lease.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

/// Limits how many futures one poll of a loop serves.
#[derive(Default)]
pub(super) struct Budget(AtomicUsize);

impl Budget {
    pub(super) const POLLS: usize = 128;

    /// Returns how much was spent since the previous refill.
    pub(super) fn refill(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed)
    }

    /// Spends `polls`, and yields if that exceeds the budget. `FuturesUnordered` then yields too.
    pub(super) fn poll_spend(&self, cx: &Context<'_>, polls: usize) -> Poll<()> {
        let spent_before = self.0.fetch_add(polls, Ordering::Relaxed);
        if spent_before + polls <= Self::POLLS {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
