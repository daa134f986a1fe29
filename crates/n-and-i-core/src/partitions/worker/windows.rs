//! Deadlines for work that covers all of the worker's partitions, such as one query over them.
//!
//! A job on one partition takes a hold, which has its own deadline. Work that covers all partitions
//! is instead restarted whenever the set of partitions changes. Its previous run then needs a
//! single deadline by which to finish: the end of its *drain window*.
//!
//! The window is computed from the same drain timeouts as the deadlines of holds. So it closes
//! before the worker releases a partition because that partition's drain timeout has passed.

use core::time::Duration;

use super::Worker;
use crate::partitions::Lease;
use crate::time::Instant;

/// What a worker owned at one moment, from [`Worker::assignment`].
#[derive(Clone, Debug)]
pub struct Assignment {
    lease: Lease,
    /// How many times the worker's lease had expired when the assignment was read. Used to detect a
    /// later expiry.
    expiries: u64,
}

impl Assignment {
    /// Returns the partitions, with the token and the deadlines that the lease had at that moment.
    pub const fn lease(&self) -> &Lease {
        &self.lease
    }
}

/// The time in which work under an outdated [`Assignment`] may finish.
///
/// [`Worker::open_drain_window`] returns this. Pass it to [`Worker::drain_window_deadline`] of the
/// same worker.
#[derive(Clone, Copy, Debug)]
pub struct DrainWindow {
    /// How often the worker's lease had expired when the assignment was read. One more expiry
    /// closes the window for good.
    expiries: u64,
    /// When the window closes if the lease lasts that long.
    limit: Instant,
}

impl Worker {
    /// Returns the partitions that the worker owns, or `None` if it owns none.
    ///
    /// Use this for work that covers all partitions at once. A job on one partition needs only a
    /// [hold](Self::begin_hold).
    ///
    /// Read the assignment each time you have polled the outputs, and start work only before
    /// [`Lease::ends`]. When the set of partitions changes, [open a drain
    /// window](Self::open_drain_window) for the work that is still running.
    pub fn assignment(&self) -> Option<Assignment> {
        let lease = self.machine.lease()?;
        Some(Assignment { lease, expiries: self.holds.expiries })
    }

    /// Opens a window in which the work under an outdated assignment may finish.
    ///
    /// The window lasts for `timeout` or the [drain timeout](super::Settings::with_drain_timeout),
    /// whichever is shorter. It closes sooner if the drain timeout of one of the assignment's
    /// partitions has already started, and immediately if the worker has lost one of them.
    ///
    /// Call this before you send the next lease request. The answer to that request could grant a
    /// released partition again, which would hide the fact that the worker had lost it.
    ///
    /// The window itself does not keep any partition from moving. So keep the holds from
    /// [`Output::Revoke`](super::Output::Revoke) until the work has ended or the window has closed.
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

    /// Returns when a drain window closes, given the worker's current state. An input can move that
    /// time earlier or later. Once the lease has expired, the window stays closed.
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
