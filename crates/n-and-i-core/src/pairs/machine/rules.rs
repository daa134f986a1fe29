//! Applies the numbered rules of [`crate::rules::pairs`].
//!
//! They keep a task from having two owners. A lease is timed from when its request was sent, so
//! delay can only shorten it. And whenever leases may exist that the worker cannot account for (at
//! its start, after a clock step, after a refusal), it owns nothing until they must have ended.

use super::hand_off::HandOffPhase;
use super::{Machine, NEVER};
use crate::pairs::clock::ServerClock;
use crate::pairs::outbox::OutputKind;
use crate::pairs::output::Reason;
use crate::pairs::registration::{AttemptId, Rejected, Reply};
use crate::pairs::share::{Pair, Share};
use crate::time::{Instant, NANOS_PER_MILLI, ServerTime};

impl Machine {
    /// Checks that an outcome belongs to the request in flight, which must be of the kind that
    /// `is_hand_off` says and must not have timed out (rule 6). Returns `now` in nanoseconds, but
    /// no time before the request was sent.
    pub(super) fn admit(
        &self,
        now: Instant,
        attempt: AttemptId,
        is_hand_off: bool,
    ) -> Result<u64, Rejected> {
        let now = now.as_nanos().max(self.sent);
        if self.in_flight() == Some(attempt)
            && self.is_hand_off == is_hand_off
            && now < self.request_deadline()
        {
            Ok(now)
        } else {
            Err(Rejected::NotInFlight { attempt })
        }
    }

    /// Starts a new attempt, which abandons any request in flight.
    pub(super) fn queue_registration(&mut self, now: u64) {
        self.attempts += 1;
        self.in_flight = true;
        self.is_hand_off = false;
        self.sent = now;
        self.register_at = NEVER;
        self.outbox.push(OutputKind::Register);
    }

    /// Ends the attempt in flight, and withdraws its outputs if the caller has not polled them yet.
    pub(super) fn end_attempt(&mut self) {
        self.in_flight = false;
        self.is_hand_off = false;
        self.outbox.cancel(OutputKind::Register);
        self.outbox.cancel(OutputKind::RegistrationFailed);
    }

    /// Expires the lease and the last registration by the local clock alone (rule 5).
    pub(super) fn expire_due(&mut self, now: u64) {
        if self.owned.is_some() && now >= self.lease_end {
            // A lease lasts at most `(1 + g) · T` (rule 3). When others join, the worker's next
            // turn can move beyond that, so the lease ends before a renewal is even due. Nothing
            // has failed then, and the caller hears of a rebalance instead of an expiry.
            if self.in_flight || self.failures > 0 || self.register_at < self.lease_end {
                self.report_expiry(now);
                self.drop_lease(Reason::Expired);
            } else {
                self.drop_lease(Reason::Rebalancing);
            }
        }
        if now >= self.expire_at {
            self.report_expiry(now);
            self.drop_registration();
        }
    }

    /// Reports an expiry once, although the lease and the registration may end at different times.
    fn report_expiry(&mut self, now: u64) {
        if let Some(clock) = self.clock
            && !self.expiry_reported
        {
            self.expiry_reported = true;
            self.outbox.expired_interval = self.interval;
            self.outbox.expired_after = now.saturating_sub(clock.sent);
            self.outbox.push(OutputKind::LeaseExpired);
        }
    }

    /// Records that the reply to the latest request arrived at `received`, with the server time
    /// `at`. A step of the server's clock drops the lease and blocks ownership for two intervals
    /// (rule 9).
    pub(super) fn synchronize(&mut self, received: u64, at: ServerTime) {
        let clock = ServerClock { sent: self.sent, received, at };
        self.outbox.set_skew(self.clock.map(|before| clock.skew_since(&before)));
        if self.clock.is_none() {
            // A first reply has no earlier sample to be compared with. If the server's clock has
            // just leapt ahead, other workers still hold leases that look expired by that clock. So
            // wait until those have ended.
            self.wait_out_current_leases(received);
        }
        // A slow round trip allows a wide range of server times, which can hide a step both from
        // that reply and from the next. So also compare with the fastest sample of the last 2.5
        // intervals. Older ones do not count, because mere drift adds up and would pass for a step.
        let max_age = 5 * self.timing.interval_nanos() / 2;
        let recent_fastest = self
            .fastest_sample
            .filter(|sample| received.saturating_sub(sample.received) <= max_age);
        let tolerance = self.timing.gap_nanos() / 4;
        let mut earlier_samples = self.clock.iter().chain(&recent_fastest);
        let has_stepped = earlier_samples.any(|before| clock.stepped_since(before, tolerance));
        // A sample from before a step must go, or every later reply would report that step again.
        self.fastest_sample = match recent_fastest {
            Some(fastest) if !has_stepped && fastest.round_trip() < clock.round_trip() => {
                Some(fastest)
            }
            _ => Some(clock),
        };
        if has_stepped {
            self.drop_lease(Reason::ClockStepped);
            self.drop_registration();
            self.own_from =
                self.own_from.max(received.saturating_add(2 * self.timing.interval_nanos()));
            self.outbox.push(OutputKind::ClockStepped);
        }
        self.clock = Some(clock);
    }

    /// Blocks ownership until every lease that exists now has expired and drained. That takes at
    /// most `1.5 · T`, the limit of any drain deadline, plus a margin for clock drift (rule 9).
    pub(super) fn wait_out_current_leases(&mut self, now: u64) {
        let span = self.with_drift_margin(3 * self.timing.interval_nanos() / 2);
        self.own_from = self.own_from.max(now.saturating_add(span));
    }

    /// If a group with other parameters has refused the worker before, blocks ownership until that
    /// group's leases have expired (rule 10). The registry may admit the worker now only because it
    /// has lost that group's data. The leases predate this registration, and last at most two of
    /// that group's intervals.
    pub(super) fn wait_out_refusal(&mut self, now: u64) {
        if self.refused_by_millis != 0 {
            let their_longest_lease = 2 * u64::from(self.refused_by_millis) * NANOS_PER_MILLI;
            let wait = self.with_drift_margin(their_longest_lease);
            self.own_from = self.own_from.max(now.saturating_add(wait));
            self.refused_by_millis = 0;
        }
    }

    /// Returns the pair that the worker's previous index makes with the count `reply.replicas`. It
    /// is `None` unless both come from the same interval, and that interval has lost no counts in
    /// between (rules 1 and 8). The stamp would differ after such a loss.
    pub(super) fn pair_implied_by(&self, reply: &Reply) -> Option<Pair> {
        let stamp = self.stamp?;
        let is_next_interval = self.interval.checked_add(1) == Some(reply.interval);
        if is_next_interval && reply.previous_stamp == Some(stamp) {
            // Only the legacy protocol sets `is_kept`. Its workers keep their indices, so the
            // reply's index holds for the previous interval too.
            let index = if reply.is_kept { reply.index } else { self.index };
            Pair::new(index, reply.replicas?)
        } else {
            None
        }
    }

    /// Schedules the next registration, and the expiry of this one (rules 3 and 4).
    ///
    /// The server read `at` at some moment of the round trip. Counting from the reply's arrival
    /// makes sure that the next registration is not early. Counting from the request's sending
    /// makes sure that the expiry is not late.
    pub(super) fn schedule(&mut self, received: u64, at: ServerTime) {
        let gap = self.timing.gap_nanos();
        // A worker's turn within an interval follows from its index and the group's size. While the
        // size is unknown, register at the same offset into the next interval.
        let until_turn = if self.replicas == 0 {
            self.timing.interval_nanos()
        } else {
            self.timing.nanos_to_next(at) + self.timing.turn_nanos(self.index, self.replicas)
        };
        self.register_at = received.saturating_add(until_turn);
        self.expire_at = self.sent.saturating_add(until_turn + gap);
    }

    /// Acquires or renews the lease on `share`. Set `expire_at` first, because it limits the lease.
    ///
    /// `until_stage_ends` is the time from the server's reply to the start of interval `N + 2`,
    /// where `N` counted the worker last. From then on another worker may own the tasks. The field
    /// `stage` is the interval in which the share was granted, and determines its fencing token.
    pub(super) fn own(&mut self, share: Share, until_stage_ends: u64) {
        // A worker that already has a lease got or renewed it with the previous registration. Any
        // lease that ended before was last renewed at least two intervals ago. Its drain deadline
        // has passed, so its tasks no longer run, and a report that a drain has ended can no longer
        // be about them.
        if self.owned.is_some() {
            self.is_earlier_drain_open = false;
        }
        if !self.owned.is_some_and(|owned| owned.is_same(share)) {
            self.owned = Some(share);
            self.stage = self.interval;
            self.grants = self.grants.wrapping_add(1);
            self.previous_drain_until = self.drain_until;
            self.outbox.push(OutputKind::Yield);
            // A leaving worker still drains the tasks of the old share. The new lease does not
            // cover them, so its renewals must not extend their deadline. `until` limits such
            // extensions, and 0 allows none: the deadline that the caller already has stays.
            if let HandOffPhase::Draining { until, .. } = &mut self.phase {
                self.previous_drain_until = self.drain_until.min(*until);
                *until = 0;
            }
        }
        self.drain_until = self.sent.saturating_add(until_stage_ends.min(self.longest_drain()));
        self.lease_end = self.expire_at.min(self.sent.saturating_add(self.longest_lease()));
    }

    /// Ends the lease, if there is one, and tells the caller why. `OutputKind::Yield` stands for
    /// any change of ownership, and is polled as an `Output::Expire` if there is no lease.
    pub(super) fn drop_lease(&mut self, reason: Reason) {
        if self.owned.take().is_some() {
            self.lease_end = NEVER;
            self.outbox.reason = reason;
            self.outbox.push(OutputKind::Yield);
        }
    }

    /// Ends the lease and forgets the index, so that the worker starts over as after a restart.
    pub(super) fn drop_registration(&mut self) {
        self.drop_lease(Reason::Expired);
        self.stamp = None;
        self.expire_at = NEVER;
    }

    /// Returns the longest that a lease may last after its request was sent: `(1 + g) · T` of local
    /// time, but no longer than its drain (rule 3).
    fn longest_lease(&self) -> u64 {
        let plain = self.timing.interval_nanos() + self.timing.gap_nanos();
        plain.min(self.longest_drain())
    }

    /// Returns the longest that tasks may run after the lease's request was sent: `1.5 · T` minus
    /// the tolerated drift. A new worker waits `1.5 · T` plus drift before it owns anything, so
    /// these tasks end first even if the server's clock steps.
    fn longest_drain(&self) -> u64 {
        let span = 3 * self.timing.interval_nanos() / 2;
        span - self.timing.drift_nanos(span)
    }

    /// Returns the local duration after which `span` has certainly passed on the server's clock.
    fn with_drift_margin(&self, span: u64) -> u64 {
        span + self.timing.drift_nanos(span)
    }

    /// Returns when the request in flight times out: after `T` for a registration (rule 6), and
    /// after at most `T/4` for a request that is part of a hand-off between two workers.
    pub(super) fn request_deadline(&self) -> u64 {
        let length = self.timing.interval_nanos();
        if self.is_hand_off {
            // Only one request is in flight at a time. Give up a hanging announcement when the next
            // registration is due, or the worker would miss its turn.
            self.sent.saturating_add(length / 4).min(self.register_at)
        } else {
            self.sent.saturating_add(length)
        }
    }

    /// Returns the earliest deadline of any kind, or [`NEVER`] once the machine has stopped.
    pub(super) fn timeout(&self) -> u64 {
        if self.stopped {
            return NEVER;
        }
        let next = if self.in_flight { self.request_deadline() } else { self.register_at };
        next.min(self.expire_at).min(self.lease_end)
    }

    /// Queues the diagnostic that says when the next registration is due.
    pub(super) fn report_schedule(&mut self, now: u64) {
        self.outbox.reported_at = now;
        self.outbox.push(OutputKind::RegistrationScheduled);
    }
}
