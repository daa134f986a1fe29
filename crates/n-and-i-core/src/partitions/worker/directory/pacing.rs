//! Keeps the readers of a large group from overloading the store (rule 19 of
//! [`crate::rules::partitions`]).
//!
//! All readers of the view learn of a change at about the same time, so their requests queue up in
//! the store and delay the renewals. The readers cannot coordinate with each other. Instead, each
//! reader measures how long the store takes to answer, and delays its own requests on the
//! assumption that every worker in the group is about to send the same ones.

use core::time::Duration;

use super::schedule::request_timeout;
use crate::partitions::pace::RoundTrips;
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// A group of up to this many workers is not paced, and always reads the whole view. That is cheap
/// even if all its workers read at once.
pub(super) const SMALL_GROUP: u32 = 32;
/// The longest time over which the group's reads are spread, in intervals.
const MAX_SPREAD_INTERVALS: u32 = 12;
/// The timeout for reading a large view, as a multiple of the usual timeout. By the time a read is
/// late, the store has done most of the work for it, so cancelling and retrying it would only add
/// to the store's load.
const READ_TIMEOUTS: u32 = 12;
/// Caps the estimated cost of a read, per listed worker, until a second read has been timed. The
/// first read is often misleadingly slow, because it includes opening a connection or waiting
/// behind the first reads of other workers. Redis and PostgreSQL take about half of this time.
const MAX_UNCONFIRMED_COST: Duration = Duration::from_micros(30);
/// 2³² divided by the golden ratio. Adding it repeatedly, with wrapping, gives values that are
/// spread evenly over the range of `u32`.
const GOLDEN_STEP: u32 = 0x9e37_79b9;

/// When the next request may be sent.
#[derive(Debug)]
pub(super) struct Pacing {
    interval: Duration,
    /// The size of the group, according to the latest view or renewal.
    workers: u32,
    /// This reader's position in the period over which the group's reads are spread, as a fraction
    /// of 2³². It changes with each read, so that no reader is always last.
    turn: u32,
    /// When the request in flight was sent.
    sent_at: Instant,
    /// How long the latest requests took, of any kind.
    round_trips: RoundTrips,
    /// The shortest round trip so far, taken as the time that a request spends on the network
    /// rather than in the store.
    network_time: Option<Duration>,
    /// The duration of the fastest read of the whole view so far, per listed worker. The minimum is
    /// used because slower reads include time on the network or in a queue, which is not part of
    /// their cost to the store.
    time_per_worker: Duration,
    /// The estimated time for which a read of the whole view keeps the store busy. Zero before the
    /// first read.
    read_cost: Duration,
    /// How many reads of the whole view have been timed, saturating at two.
    reads: u8,
    /// The end of the pause after the latest request. No refresh starts before it, to relieve a
    /// slow store.
    paused_until: Instant,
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
            paused_until: Instant::ORIGIN,
            read_at: None,
        }
    }

    pub(super) const fn set_workers(&mut self, workers: u32) {
        self.workers = workers;
    }

    /// Returns the earliest time for the next refresh.
    pub(super) const fn paused_until(&self) -> Instant {
        self.paused_until
    }

    /// Returns when the postponed read is due, if there is one.
    pub(super) const fn read_at(&self) -> Option<Instant> {
        self.read_at
    }

    /// Returns the minimum timeout for a read of the whole view.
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
        // Even the quickest read may overstate the cost. For example, the first read may have
        // queued behind those of other workers, and the second may have coincided with high
        // latency.
        //
        // High latency also slows the requests just before a read. So make a second estimate: the
        // duration of this read, minus the round trip of those requests. This estimate can be too
        // low, if those requests waited in a queue that had cleared by the time of the read. It is
        // therefore used only until the next read.
        let by_this_read = elapsed.saturating_sub(self.round_trips.shorter());
        self.read_cost = by_quickest_read.min(by_this_read);
        self.reads = (self.reads + 1).min(2);
        self.handle_end(now);
    }

    /// Records that the request has ended, successfully or not. In a large group, also starts a
    /// pause of four round trips, so that only a few readers have a request in the store's queue at
    /// any time.
    pub(super) fn handle_end(&mut self, now: Instant) {
        self.round_trips.record(now.saturating_duration_since(self.sent_at));
        if self.is_large() {
            let rest = self.round_trips.shorter().saturating_mul(4).min(self.interval);
            self.paused_until = now.saturating_add(rest);
        }
    }

    /// Returns the period over which the group's reads are spread: four times their total cost to
    /// the store.
    ///
    /// On average, a reader waits for half of this period. So even if the view never stops
    /// changing, the reads take only half of the store's time, and leave the rest for renewals. The
    /// first read is never postponed, because a reader without a view cannot serve any request.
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
