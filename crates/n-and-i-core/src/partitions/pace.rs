//! How often to ask the registry while partitions move (rule 16 in `rules/partitions.md`).
//!
//! The registry cannot push notifications. So when a service receives a request for a partition
//! that is moving, the request has to wait for two polls: the next owner must poll for its grant,
//! and the process that received the request must refresh its cached owners. To shorten the wait,
//! both poll *eagerly*, that is, faster than usual, while owners change. This module limits that
//! rate, so that the registry is not overloaded.

use core::time::Duration;

/// The pause is at least this long for each worker in the group. This limits the whole group to a
/// thousand eager polls a second.
const PAUSE_PER_WORKER: Duration = Duration::from_millis(1);

/// The inputs for computing the pause between two eager polls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    /// The group's interval. A worker renews its lease four times in each.
    pub(crate) interval: Duration,
    /// How many workers may be polling too.
    pub(crate) workers: u32,
    pub(crate) round_trips: RoundTrips,
    /// The time since the poller learned that partitions are moving.
    pub(crate) waited: Duration,
}

impl Pace {
    /// Returns the pause before the next poll, which is never longer than the `usual` one.
    pub(crate) fn pause(self, usual: Duration) -> Duration {
        // The floor for a small group with a quick registry: about 20 ms at an interval of 5 s.
        let shortest = self.interval / 256;
        let for_group = PAUSE_PER_WORKER.saturating_mul(self.workers);
        // PostgreSQL serves the requests of a group one at a time, so slow answers may mean that
        // polls are queueing up in front of renewals. With a pause of four round trips, a poller
        // has a request in flight for only a fifth of the time.
        let for_registry = self.round_trips.shorter().saturating_mul(4);
        // Within a quarter of an interval, every owner has learned of a change and revoked its
        // partitions. So if we have waited for more than half an interval, something else is
        // holding up the move, such as a long job, and the wait may go on. From then on, back off:
        // pause for an eighth of the additional time that we have waited. That is little compared
        // with how long the requests have been delayed already.
        let backoff = self.waited.saturating_sub(self.interval / 2) / 8;
        shortest.max(for_group).max(for_registry).max(backoff).min(usual)
    }
}

/// How long the two latest polls took.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct RoundTrips {
    latest: Duration,
    previous: Duration,
}

impl RoundTrips {
    pub(crate) const fn record(&mut self, round_trip: Duration) {
        self.previous = self.latest;
        self.latest = round_trip;
    }

    /// Returns the shorter of the two round trips, as a measure of how busy the registry is.
    ///
    /// A busy registry delays every answer. A single slow answer more likely means that this
    /// process stalled, because it is busiest just when partitions move. That should not lengthen
    /// the pause.
    pub(crate) fn shorter(self) -> Duration {
        self.latest.min(self.previous)
    }
}
