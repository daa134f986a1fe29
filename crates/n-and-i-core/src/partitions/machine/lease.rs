//! The deadlines of the worker's own lease (rule 1 in `rules/partitions.md`).
//!
//! The lease must end before the other workers consider it expired. This worker times the lease
//! from when it sends its request. Any other worker starts timing it later, on receiving an answer
//! that the registry gave after it had answered that request.
//!
//! Some registries cannot detect that a failover has lost their latest writes. If a renewal is lost
//! in that way, the other workers evict this one as soon as its previous renewal expires, while it
//! still relies on the lost renewal. So with such a registry, a renewal counts only once it is
//! *confirmed*. That happens when another request, sent a while after the renewal's answer, has
//! also succeeded.

use core::time::Duration;

use super::durations::Durations;
use crate::time::Instant;

/// Times the one lease that covers all of the worker's partitions.
///
/// A lease is timed from when its request was sent, so a slow answer cannot extend it. The lease is
/// *open* while tasks may start. It *closes* when the drain window begins, and expires when that
/// window ends.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LeaseTimer {
    current: Option<LeasePeriod>,
    /// The renewal that awaits confirmation, if the registry cannot detect data loss.
    unconfirmed: Option<RenewalTimes>,
}

/// The time that the latest valid renewal covers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct LeasePeriod {
    /// When the renewal's request was sent.
    start: Instant,
    end: Instant,
    /// Whether tasks may start.
    is_open: bool,
}

impl LeasePeriod {
    /// Returns when the drain window begins.
    const fn closes_at(self, durations: &Durations) -> Instant {
        self.end.saturating_sub(durations.drain_window)
    }
}

/// The round trip of a successful request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct RenewalTimes {
    pub(super) sent_at: Instant,
    pub(super) answered_at: Instant,
}

impl LeaseTimer {
    /// Returns when the lease expires, or `None` without a lease.
    pub(super) const fn end(&self) -> Option<Instant> {
        match self.current {
            Some(period) => Some(period.end),
            None => None,
        }
    }

    /// Returns the time until which tasks may start, or `None` if the lease is not open.
    pub(super) fn open_until(&self, durations: &Durations) -> Option<Instant> {
        self.current.filter(|period| period.is_open).map(|period| period.closes_at(durations))
    }

    /// Returns when the lease next closes or expires.
    pub(super) fn deadline(&self, durations: &Durations) -> Option<Instant> {
        self.open_until(durations).or(self.end())
    }

    /// Extends the lease. If the registry cannot detect data loss, a renewal counts only once a
    /// later one confirms it.
    pub(super) fn renew(
        &mut self,
        renewal: RenewalTimes,
        detects_data_loss: bool,
        durations: &Durations,
    ) {
        let confirmed =
            if detects_data_loss { Some(renewal) } else { self.confirm(renewal, durations) };
        if let Some(RenewalTimes { sent_at: start, .. }) = confirmed {
            let end = start.saturating_add(durations.lease);
            let is_open = self.current.is_some_and(|period| period.is_open);
            self.current = Some(LeasePeriod { start, end, is_open });
        }
    }

    /// Opens the lease after a renewal, so that tasks may start. The lease stays closed if it is in
    /// its drain window despite the renewal.
    pub(super) fn open(&mut self, now: Instant, durations: &Durations) {
        if let Some(period) = &mut self.current {
            period.is_open = now < period.closes_at(durations);
        }
    }

    /// Returns the earlier renewal that `next` confirms, if any. `next` then awaits confirmation in
    /// its place.
    fn confirm(&mut self, next: RenewalTimes, durations: &Durations) -> Option<RenewalTimes> {
        let is_too_soon = self.unconfirmed.is_some_and(|earlier| {
            next.sent_at < earlier.answered_at.saturating_add(durations.confirmation)
        });
        // If `next` came too soon to confirm the earlier renewal, keep the earlier one waiting.
        // Otherwise frequent polls would keep replacing it, and no renewal would ever become old
        // enough to be confirmed.
        if is_too_soon { None } else { self.unconfirmed.replace(next) }
    }

    /// Forgets the renewal that awaits confirmation. Call this when the registry has lost writes,
    /// because that renewal may be among them.
    pub(super) const fn discard_unconfirmed(&mut self) {
        self.unconfirmed = None;
    }

    /// Closes the lease if it is open and has reached its drain window. In that case, returns the
    /// time since the lease's start, for the diagnostic.
    pub(super) fn close_if_due(&mut self, now: Instant, durations: &Durations) -> Option<Duration> {
        let period = self.current.as_mut()?;
        if !period.is_open || now < period.closes_at(durations) {
            return None;
        }
        period.is_open = false;
        Some(now.saturating_duration_since(period.start))
    }

    /// Shortens the lease to at most `length` from its start. This is for when a conflicting group
    /// has taken the name, and may start work before the full lease would end.
    pub(super) fn truncate(&mut self, length: Duration) {
        if let Some(period) = &mut self.current {
            period.end = period.end.min(period.start.saturating_add(length));
        }
    }

    /// Ends the lease at once.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
