//! Makes a worker with an address poll faster while it expects partitions (rule 16 in
//! `rules/partitions.md`).
//!
//! Other processes forward requests to such a worker, and those wait while a partition has no
//! owner. The registry cannot notify the next owner, so only faster polls shorten the wait. This
//! module finds out when the wait for partitions begins and ends, and [`Pace`] computes the pause
//! between polls from that.

use core::time::Duration;

use super::Machine;
use crate::partitions::messages::Renewed;
use crate::partitions::pace::{Pace, RoundTrips};
use crate::time::Instant;

/// The state of a worker that polls eagerly during a change.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct EagerPolls {
    /// When the worker began to expect partitions, or when the group's size last changed after
    /// that. `None` if it expects none.
    since: Option<Instant>,
    /// Until when the worker expects a new plan of load balancing, because the group has shrunk.
    expects_plan_until: Instant,
    round_trips: RoundTrips,
}

impl Machine {
    /// Makes the worker poll eagerly while partitions move to it, because requests wait for them.
    /// The `Worker` calls this if it has an address.
    pub(crate) fn with_eager_polls(self) -> Self {
        Self { eager: Some(EagerPolls::default()), ..self }
    }

    /// Learns from a renewal whether the worker expects partitions. Call this before the renewal
    /// replaces `self.members`, which it is compared with.
    pub(super) fn track_change(&mut self, now: Instant, renewed: &Renewed) {
        let Some(eager) = &mut self.eager else { return };
        eager.round_trips.record(now.saturating_duration_since(self.exchange.sent_at()));
        // With a plan of load balancing, a member learns of its larger share only from the next
        // plan. Another member may be computing that right now, and at the usual pace this worker
        // would learn of it only after the partitions were released. So poll eagerly for a
        // sixteenth of an interval.
        let follows_plan = self.phase.takes_partitions() && self.plan.wanted().is_some();
        if follows_plan && renewed.members < self.members {
            eager.expects_plan_until = now.saturating_add(self.durations.interval / 16);
        }
        // `more` is the registry's word that the worker is due more partitions than it has.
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
    /// (rule 14). This is zero for a worker without an address, for which no forwarded requests
    /// wait.
    ///
    /// A standby may wait for long, so it does not poll eagerly until it learns that it has become
    /// a member. That takes up to one of its usual polls. A second one allows for slow answers and
    /// for planning.
    pub(super) fn notice_for_successor(&self) -> Duration {
        if self.eager.is_some() { 2 * self.durations.poll(self.members) } else { Duration::ZERO }
    }
}
