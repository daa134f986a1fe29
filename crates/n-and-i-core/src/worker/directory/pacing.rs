//! Keeps the readers of a large group from overloading the store (rule 19 of
//! [`crate::rules::partitions`]).
//!
//! All readers learn of a change at about the same time, and their requests queue up in front of
//! the renewals. No reader can see the others. So each one measures the store, and assumes that
//! every worker of the group is about to do as it does.

use core::time::Duration;

use super::schedule::request_timeout;
use crate::partitions::pace::RoundTrips;
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// A group of up to this many workers is not paced, and always reads its whole view. All its reads
/// together are cheap.
pub(super) const SMALL_GROUP: u32 = 32;
/// The longest time over which the group's reads are spread, in intervals.
const MAX_SPREAD_INTERVALS: u32 = 12;
/// How many times the usual timeout a read of a large view may take. The store has done most of
/// the work for a read that is late, so giving up and starting over would only add to its load.
const READ_TIMEOUTS: u32 = 12;
/// The most that a reader believes a read to cost for each worker, until it has timed a second one.
/// Redis and PostgreSQL take about half of this. A first read often includes opening a connection,
/// or waiting behind the first reads of others.
const MAX_UNCONFIRMED_COST: Duration = Duration::from_micros(30);
/// 2³² divided by the golden ratio. Adding it over and over visits all of `u32` evenly.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

/// When the next request may be sent.
#[derive(Debug)]
pub(super) struct Pacing {
    interval: Duration,
    /// The size of the group, by the latest view or renewal.
    workers: u32,
    /// This reader's place among the group's next reads, as a fraction of 2³². It changes with
    /// each read, so that no reader is always the last.
    turn: u32,
    /// When the request in flight was sent.
    sent_at: Instant,
    /// How long the latest requests took, of any kind.
    round_trips: RoundTrips,
    /// The shortest round trip so far, which is spent on the network and not in the store.
    network_time: Option<Duration>,
    /// The least time that a read of the whole view has taken for each listed worker. A slower read
    /// has waited for the network or in a queue, which says nothing about its cost.
    time_per_worker: Duration,
    /// The estimate of how long such a read keeps the store busy; zero before the first.
    read_cost: Duration,
    /// How many such reads there were, up to two.
    reads: u8,
    /// Until when no refresh starts, because the store is slow.
    rests_until: Instant,
    /// When the postponed read of the whole view is due.
    read_at: Option<Instant>,
}

impl Pacing {
    pub(super) fn new(local: WorkerId, interval: Duration) -> Self {
        let mix = |turn: u32, byte: &u8| (turn ^ u32::from(*byte)).wrapping_mul(GOLDEN_STEP);
        Self {
            interval,
            workers: 0,
            turn: local.as_u128().to_le_bytes().iter().fold(0, mix),
            sent_at: Instant::ORIGIN,
            round_trips: RoundTrips::default(),
            network_time: None,
            time_per_worker: Duration::MAX,
            read_cost: Duration::ZERO,
            reads: 0,
            rests_until: Instant::ORIGIN,
            read_at: None,
        }
    }

    pub(super) const fn set_workers(&mut self, workers: u32) {
        self.workers = workers;
    }

    /// Returns the earliest time for the next refresh.
    pub(super) const fn rests_until(&self) -> Instant {
        self.rests_until
    }

    /// Returns when the postponed read is due, if there is one.
    pub(super) const fn read_at(&self) -> Option<Instant> {
        self.read_at
    }

    /// Returns the least time to allow for a read.
    pub(super) fn read_timeout(&self) -> Duration {
        let usual = request_timeout(self.interval);
        if self.is_large() { READ_TIMEOUTS * usual } else { usual }
    }

    /// Returns whether it is this reader's turn to read the whole view. If not, ask again at
    /// [`read_at`](Self::read_at).
    pub(super) fn take_turn(&mut self, now: Instant) -> bool {
        if self.read_at.is_none() {
            self.turn = self.turn.wrapping_add(GOLDEN_STEP);
            let delay = self.spread() / (1 << u16::BITS) * (self.turn >> u16::BITS);
            self.read_at = Some(now.saturating_add(delay));
        }
        self.read_at.take_if(|at| now >= *at).is_some()
    }

    pub(super) const fn handle_sent(&mut self, now: Instant) {
        self.sent_at = now;
        self.read_at = None;
    }

    /// Records the reply to a request that is cheap for the store.
    pub(super) fn handle_short_reply(&mut self, now: Instant) {
        let round_trip = now.saturating_duration_since(self.sent_at);
        self.network_time = Some(self.network_time.map_or(round_trip, |time| time.min(round_trip)));
        self.handle_end(now);
    }

    /// Records the reply to a read of the whole view, which lists this many workers.
    pub(super) fn handle_view(&mut self, now: Instant, workers: u32) {
        self.workers = workers;
        let elapsed = now.saturating_duration_since(self.sent_at);
        self.time_per_worker = self.time_per_worker.min(elapsed / workers.max(1));
        let quickest = self.time_per_worker * workers;
        let by_quickest_read = quickest.saturating_sub(self.network_time.unwrap_or_default());
        // A reader may never have timed a quick read: its first one waited behind those of others,
        // and the next fell into a spell of latency. That spell has slowed the requests just before
        // this read too, so subtract their round trip. This estimate is too low if those requests
        // waited in a queue that was gone by the read, so it counts only until the next read.
        let by_this_read = elapsed.saturating_sub(self.round_trips.shorter());
        self.read_cost = by_quickest_read.min(by_this_read);
        self.reads = (self.reads + 1).min(2);
        self.handle_end(now);
    }

    /// Records that the request has ended, in whatever way, and starts the rest after it. With a
    /// rest of four round trips, few readers have a request in the store's queue at a time.
    pub(super) fn handle_end(&mut self, now: Instant) {
        self.round_trips.record(now.saturating_duration_since(self.sent_at));
        if self.is_large() {
            let rest = self.round_trips.shorter().saturating_mul(4).min(self.interval);
            self.rests_until = now.saturating_add(rest);
        }
    }

    /// Returns the time over which the group's reads are spread: four times what they take
    /// together. A reader waits half of that on average, so even endless changes leave half of the
    /// store to the renewals. The first read is never postponed, because a reader without any view
    /// can serve no request.
    fn spread(&self) -> Duration {
        if !self.is_large() {
            return Duration::ZERO;
        }
        let mut cost = self.read_cost;
        if self.reads < 2 {
            cost = cost.min(MAX_UNCONFIRMED_COST * self.workers);
        }
        let total = cost.saturating_mul(self.workers);
        total.saturating_mul(4).min(MAX_SPREAD_INTERVALS * self.interval)
    }

    const fn is_large(&self) -> bool {
        self.workers > SMALL_GROUP
    }
}
