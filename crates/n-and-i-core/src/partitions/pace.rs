//! How often to ask the registry while partitions move (rule 16 in `rules/partitions.md`).
//!
//! The registry cannot notify anyone. So a service's request for a moving partition waits until the
//! next owner has polled for the grant, and until the request's receiver has refreshed its cached
//! owners. Both poll *eagerly*, that is, faster than usual, during a change of owners. This module
//! keeps that from overloading the registry.

use core::time::Duration;

/// What each worker of the group adds to the pause. So eager polling takes the whole group to at
/// most a thousand polls a second.
const PAUSE_PER_WORKER: Duration = Duration::from_millis(1);

/// What the pause between two eager polls depends on.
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
        // Every owner has learned of a change and revoked its partitions within a quarter of an
        // interval. A wait of more than twice that has another cause, such as a long job, and may
        // last. The pause is then an eighth of the excess, so that it adds little to what requests
        // wait anyway.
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

    /// Returns the shorter round trip, as a measure of how busy the registry is. A busy registry
    /// delays every answer. A single slow answer is more likely a stall of this process, which is
    /// busiest just when partitions move, and should not prolong the wait.
    pub(crate) fn shorter(self) -> Duration {
        self.latest.min(self.previous)
    }
}
