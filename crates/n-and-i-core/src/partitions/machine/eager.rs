//! Makes a worker with an address poll faster while it expects partitions (rule 16 in
//! `rules/partitions.md`).
//!
//! Other processes forward requests to a worker that has an address, and those requests have to
//! wait while their partition has no owner. The registry cannot notify the next owner, so the only
//! way to shorten the wait is to poll faster.
//!
//! This module tracks when the worker starts and stops expecting partitions. [`Pace`] uses that to
//! compute the pause between polls.

use core::time::Duration;

use super::Machine;
use crate::partitions::messages::Renewed;
use crate::partitions::pace::{Pace, RoundTrips};
use crate::time::Instant;

/// The state of a worker that polls eagerly during a change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct EagerPolls {
    /// When the worker began to expect partitions, or `None` if it expects none. A change of the
    /// group's size restarts this time.
    since: Option<Instant>,
    /// After the group has shrunk, the worker expects a new load-balancing plan until this time.
    expects_plan_until: Instant,
    round_trips: RoundTrips,
}

impl Machine {
    /// Makes the worker poll faster while partitions are moving to it, because forwarded requests
    /// are waiting for those partitions. The `Worker` calls this if it has an address.
    pub(crate) fn with_eager_polls(self) -> Self {
        Self { eager: Some(EagerPolls::default()), ..self }
    }

    /// Uses a renewal to decide whether the worker is expecting more partitions.
    ///
    /// This compares the renewal's member count with `self.members`, so call it before updating
    /// that field.
    pub(super) fn track_change(&mut self, now: Instant, renewed: &Renewed) {
        let Some(eager) = &mut self.eager else { return };
        eager.round_trips.record(now.saturating_duration_since(self.exchange.sent_at()));
        // With load balancing, a member learns of its larger share only from the next plan, which
        // another member may be computing right now. At the usual polling rate, this worker would
        // see that plan only after the partitions had been released. So when the group shrinks,
        // poll eagerly for a sixteenth of an interval.
        let follows_plan = self.phase.takes_partitions() && self.plan.wanted().is_some();
        if follows_plan && renewed.members < self.members {
            eager.expects_plan_until = now.saturating_add(self.durations.interval / 16);
        }
        // The registry sets `more` if the worker should own more partitions than it has.
        let expects_partitions = renewed.more || now < eager.expects_plan_until;
        if !expects_partitions {
            eager.since = None;
        } else if eager.since.is_none() || renewed.members != self.members {
            eager.since = Some(now);
        }
    }

    /// Returns the pause before the next request, after an answer that arrived at `now`. Returns
    /// `None` unless the worker polls eagerly at present.
    pub(super) fn eager_delay(&self, now: Instant) -> Option<Duration> {
        let eager = self.eager?;
        let since = eager.since?;
        let pace = Pace {
            interval: self.durations.interval,
            workers: self.members,
            round_trips: eager.round_trips,
            waited: now.saturating_duration_since(since),
        };
        Some(pace.pause(self.durations.poll(self.members)))
    }

    /// Returns how long a departing worker keeps working after a standby has inherited its share
    /// (rule 14). This is zero for a worker without an address, because no requests are forwarded
    /// to it.
    ///
    /// The time covers two of the standby's polls. A standby can be waiting for a long time, so it
    /// polls at the usual rate, and needs up to one poll to learn that it has become a member. The
    /// second poll allows for slow answers and for planning.
    pub(super) fn notice_for_successor(&self) -> Duration {
        if self.eager.is_some() { 2 * self.durations.poll(self.members) } else { Duration::ZERO }
    }
}
