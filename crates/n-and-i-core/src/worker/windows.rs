//! Deadlines for work that covers all of the worker's partitions, such as one query over them.
//!
//! A job on one partition takes a hold, which has its own deadline. Work on all partitions starts
//! again whenever the set changes, and its previous run needs a single deadline by which to finish.
//! That is the end of its drain window. The window is computed from the same drain timeouts as the
//! holds' deadlines, so it closes before the worker releases a partition on its own.

use core::time::Duration;

use super::Worker;
use crate::partitions::Lease;
use crate::time::Instant;

/// What a worker owned at one moment, from [`Worker::assignment`].
#[derive(Clone, Debug)]
pub struct Assignment {
    lease: Lease,
    /// How often the worker's lease had expired until that moment, to detect a later expiry.
    expiries: u64,
}

impl Assignment {
    /// Returns the partitions, with the token and the deadlines that the lease had at that moment.
    pub const fn lease(&self) -> &Lease {
        &self.lease
    }
}

/// The time in which work under an outdated [`Assignment`] may finish, from
/// [`Worker::open_drain_window`]. Pass it to [`Worker::drain_window_deadline`] of the same worker.
#[derive(Clone, Copy, Debug)]
pub struct DrainWindow {
    /// How often the worker's lease had expired when the assignment was read. One more expiry
    /// closes the window for good.
    expiries: u64,
    /// When the window closes if the lease lasts that long.
    limit: Instant,
}

impl Worker {
    /// Returns what the worker owns, or `None` if it owns nothing. It is for work that covers all
    /// partitions at once. A job on one partition needs only a [hold](Self::begin_hold).
    ///
    /// Read it whenever you have polled the outputs, and start work only before [`Lease::ends`].
    /// When its partitions change, [open a drain window](Self::open_drain_window) for the running
    /// work.
    pub fn assignment(&self) -> Option<Assignment> {
        let lease = self.machine.lease()?;
        Some(Assignment { lease, expiries: self.holds.expiries })
    }

    /// Gives the work under an outdated assignment at most `timeout` to finish. The [drain
    /// timeout](super::Settings::with_drain_timeout) is the upper limit. The window closes sooner
    /// if the drain timeout of one of the assignment's partitions is running already, and at once
    /// if the worker has lost one.
    ///
    /// Call it before you send the next lease request, whose answer could grant a released
    /// partition again and so hide that it was lost. Keep the holds of
    /// [`Output::Revoke`](super::Output::Revoke) until the work has ended or the window has closed,
    /// because the window itself keeps no partition from moving.
    #[must_use]
    pub fn open_drain_window(
        &self,
        now: Instant,
        outdated: &Assignment,
        timeout: Duration,
    ) -> DrainWindow {
        let timed_out = now.saturating_add(timeout.min(self.settings.drain_timeout));
        let limit = self.holds.first_deadline(&outdated.lease.partitions).min(timed_out);
        DrainWindow { expiries: outdated.expiries, limit }
    }

    /// Returns when a drain window closes, as things stand. An input can move the time either way.
    /// Once the lease has expired, the window stays closed.
    #[must_use]
    pub fn drain_window_deadline(&self, window: DrainWindow) -> Instant {
        // After an expiry, another worker may have owned the partitions. A later lease must not
        // reopen the window, even if it covers the same ones.
        if window.expiries == self.holds.expiries {
            self.holds.within_lease(window.limit)
        } else {
            Instant::ORIGIN
        }
    }
}
