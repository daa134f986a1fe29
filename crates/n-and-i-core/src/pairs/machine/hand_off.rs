//! Hand-offs: passing a place to a successor, and taking a place over.
//!
//! When a worker stops or starts, the count `n` changes and the whole group pauses. A rolling
//! restart avoids that by passing on the old worker's place.
//!
//! - The old worker announces its departure, keeps registering while its consumer drains, and
//!   finally stores its place in the registry.
//! - The new worker is a standby: it polls for a place instead of registering. If it gets none in
//!   time, it joins like any new worker.
//!
//! A worker that does neither stays a [`HandOffPhase::Member`]. [`crate::rules::pairs`] explains
//! when a successor may own the tasks at once.
//!
//! A share covers only the tasks that belong to both of the latest two pairs, because workers learn
//! of a new `n` at different times.

use core::time::Duration;

use super::{Machine, NEVER};
use crate::pairs::hand_off::{HandOffReply, Left, News, Place};
use crate::pairs::outbox::OutputKind;
use crate::pairs::output::Reason;
use crate::pairs::registration::{AttemptId, Failure, Rejected};
use crate::pairs::share::Share;
use crate::time::{Instant, NANOS_PER_MILLI, ServerTime};
use crate::timing::Timing;
use crate::worker_id::WorkerId;

/// Above this many members, standbys poll half as often.
const LARGE_GROUP: u32 = 100;

/// How often a standby asks for a place.
const POLLS_PER_INTERVAL: u64 = 16;

/// Where the worker is between its start and its departure. `announced` is the server's time in the
/// reply to the announcement, which the registry requires with the place.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum HandOffPhase {
    /// Polls for a vacant place. At the local time `until`, it gives up and joins.
    StandingBy {
        until: u64,
        /// Whether the last poll found no vacancy at all, so that any place granted next was
        /// vacated since. The worker that left it was still running at that poll, and would have
        /// noticed a clock step before it.
        saw_no_vacancy: bool,
    },
    /// A running group of the same name has another interval or protocol, and has refused the
    /// worker. The worker polls instead of registering, and joins once that group has stayed absent
    /// for one of its own intervals, at `free_at`. That is `NEVER` until a poll finds the group
    /// absent. Registering sooner would take the name from a running group whose data was just
    /// lost.
    Refused { free_at: u64 },
    /// Registers once per interval.
    Member,
    /// Announces its departure as soon as no registration is in flight.
    Announcing,
    /// Stays for one more registration, to give a successor time to start.
    Lingering { announced: ServerTime },
    /// Keeps registering to hold its place while the consumer finishes its running tasks. Each
    /// renewal extends their deadline, but never beyond the local time `until`. That limit is set
    /// to 0, for no extension, once the share has changed, because renewals then no longer cover
    /// those tasks. `is_drained` says that the consumer has finished, and the worker waits only for
    /// the registration in flight.
    Draining { announced: ServerTime, until: u64, is_drained: bool },
    /// Stopped, with a place to hand over.
    Left { announced: ServerTime },
}

impl Machine {
    /// Creates a standby, which waits up to `patience` to take the place of a leaving worker. If
    /// there is no group yet, or the group is already rebalancing, it registers like a
    /// [new](Machine::new) worker.
    #[doc(alias = "standby")]
    pub fn standing_by(timing: Timing, start: Instant, patience: Duration) -> Self {
        let mut machine = Self::new(timing, start);
        machine.supports_hand_off = true;
        if !patience.is_zero() {
            let until = start.saturating_add(patience).as_nanos();
            machine.phase = HandOffPhase::StandingBy { until, saw_no_vacancy: false };
            machine.is_hand_off = true;
        }
        machine
    }

    /// Sets whether a [leaving](Machine::handle_leave) worker keeps working for up to half an
    /// interval, so that a successor has time to start. The default is `true`.
    ///
    /// With `false`, its tasks are revoked after one round trip, as when a standby already waits.
    /// The drain window and the hand-off stay the same.
    #[must_use]
    pub const fn with_announced_stop(mut self, announces: bool) -> Self {
        self.may_linger = announces;
        self
    }

    /// Handles the reply to an [`Output::HandOff`](crate::Output::HandOff). After a takeover,
    /// returns the predecessor's id, under which the caller must register from now on.
    ///
    /// # Errors
    /// If the attempt is not in flight. The machine is unchanged. A reply that does not fit the
    /// request is no error: the machine stops.
    pub fn handle_hand_off(
        &mut self,
        now: Instant,
        attempt: AttemptId,
        reply: HandOffReply,
    ) -> Result<Option<WorkerId>, Rejected> {
        let now = self.admit(now, attempt, true)?;
        let time = reply.at.min(ServerTime::MAX);
        self.expire_due(now);
        self.end_attempt();
        let previous_sample = self.clock;
        self.synchronize(now, time);
        let kept_pace = match (self.clock, previous_sample) {
            (Some(sample), Some(previous)) => {
                sample.kept_pace_since(&previous, self.timing.gap_nanos())
            }
            _ => false,
        };
        match (self.phase, reply.news) {
            (
                HandOffPhase::StandingBy { .. } | HandOffPhase::Refused { .. },
                News::Place { worker, place },
            ) => {
                // A new worker normally waits in case the server's clock stepped just before it
                // started (rule 9). A successor can skip that wait if somebody was watching the
                // clock all along. The predecessor watched until it left, which was after our
                // previous poll if that found no vacancy. Our own two samples cover the rest.
                let saw_no_vacancy =
                    matches!(self.phase, HandOffPhase::StandingBy { saw_no_vacancy: true, .. });
                let knows_clock = kept_pace && saw_no_vacancy;
                if !self.take_over(now, time, &place, knows_clock) {
                    self.join(now);
                    return Ok(None);
                }
                return Ok(Some(worker));
            }
            (HandOffPhase::StandingBy { until, .. }, News::NoPlace { counts, is_for_others }) => {
                if self.is_group_changing(time, counts) || now >= until {
                    self.join(now);
                } else {
                    self.phase = HandOffPhase::StandingBy { until, saw_no_vacancy: !is_for_others };
                    // There can be one standby per member, so poll less often in a large group.
                    let is_large = counts.is_some_and(|[_, previous]| previous > LARGE_GROUP);
                    let polls = if is_large { POLLS_PER_INTERVAL / 2 } else { POLLS_PER_INTERVAL };
                    self.register_at = now.saturating_add(self.timing.interval_nanos() / polls);
                }
            }
            (HandOffPhase::Refused { free_at }, News::NoPlace { counts: None, .. })
                if now < free_at =>
            {
                // The other group is absent. If it has only lost its data, its workers register
                // again within one of their intervals, so ask once more after that.
                let their_interval = u64::from(self.refused_by_millis) * NANOS_PER_MILLI;
                let free_at = free_at.min(now.saturating_add(their_interval));
                self.phase = HandOffPhase::Refused { free_at };
                self.register_at = free_at;
            }
            (HandOffPhase::Refused { .. }, News::NoPlace { .. }) => self.join(now),
            (HandOffPhase::Announcing, News::Announced { is_awaited }) => {
                // If no standby waits yet, one may be about to start. Keep working until the next
                // registration, if that is soon. A worker that is alone has no peers whose pause it
                // could prevent, and drains at once.
                let wait = self.register_at.saturating_sub(now);
                let expects_successor = self.may_linger && !is_awaited && self.replicas > 1;
                if expects_successor && wait <= self.timing.interval_nanos() / 2 {
                    self.phase = HandOffPhase::Lingering { announced: reply.at };
                } else {
                    self.drain(now, reply.at);
                }
            }
            // The reply does not fit the request. Stopping without a hand-off is always safe.
            _ => self.handle_stop(Instant::from_nanos(now)),
        }
        Ok(None)
    }

    /// Starts a graceful shutdown, which hands the worker's place to a successor.
    ///
    /// The worker keeps its tasks for up to half an interval if the registry responds. Then
    /// [`Output::Expire`](crate::Output::Expire) revokes them. Call
    /// [`handle_drained`](Machine::handle_drained) when they have drained. A worker that owns
    /// nothing stops immediately.
    #[doc(alias = "shutdown")]
    pub fn handle_leave(&mut self, now: Instant) {
        if self.is_revoked()
            || matches!(self.phase, HandOffPhase::Announcing | HandOffPhase::Lingering { .. })
        {
            return;
        }
        self.expire_due(now.as_nanos());
        if self.owned.is_none() {
            self.handle_stop(now);
            return;
        }
        self.phase = HandOffPhase::Announcing;
        if !self.in_flight {
            if now.as_nanos() < self.register_at {
                self.queue_hand_off(now.as_nanos());
            } else {
                self.queue_registration(now.as_nanos());
            }
        }
    }

    /// Records that the work on all revoked tasks has ended. A [leaving](Machine::handle_leave)
    /// worker then stops, and any other keeps running. Once the machine [has
    /// stopped](Machine::is_stopped), [`left`](Machine::left) returns the place, whose tasks a
    /// successor may start at once.
    ///
    /// A leaving worker stops without a hand-off if the call may be about an earlier
    /// [`Output::Expire`](crate::Output::Expire) than that of the shutdown:
    ///
    /// - The shutdown has not revoked the tasks yet.
    /// - You have not called this for an earlier `Expire`, and its work may still run, because the
    ///   worker has not registered since that lease's drain deadline. So until the shutdown begins,
    ///   call this whenever the work of an `Expire` has ended.
    pub fn handle_drained(&mut self, now: Instant) {
        self.expire_due(now.as_nanos());
        let may_be_for_earlier_drain = core::mem::take(&mut self.is_earlier_drain_open);
        match self.phase {
            // The caller may mean only the jobs that a rebalance revoked just before the shutdown,
            // while those of the last lease still run. A successor would then start the same tasks.
            // Without a hand-off, nobody gets them before their drain deadline.
            HandOffPhase::Draining { .. } if may_be_for_earlier_drain => self.handle_stop(now),
            // The registration in flight may change the place. Leave once its reply is known.
            HandOffPhase::Draining { ref mut is_drained, .. }
                if self.in_flight && self.owned.is_some() =>
            {
                *is_drained = true;
            }
            HandOffPhase::Draining { announced, .. } => self.leave(now.as_nanos(), announced),
            HandOffPhase::Announcing | HandOffPhase::Lingering { .. } => self.handle_stop(now),
            HandOffPhase::Member
            | HandOffPhase::StandingBy { .. }
            | HandOffPhase::Refused { .. }
            | HandOffPhase::Left { .. } => {}
        }
    }

    /// Returns until when a [leaving](Machine::handle_leave) worker may finish its revoked tasks.
    /// Each registration that keeps the share extends that deadline, to at most one and a half
    /// intervals after the revocation.
    ///
    /// It is `None` unless the worker is draining and its registrations still cover those tasks.
    /// The last deadline that you got then stands.
    pub fn drain_until(&self) -> Option<Instant> {
        match self.phase {
            HandOffPhase::Draining { until: until @ 1.., is_drained: false, .. }
                if self.owned.is_some() =>
            {
                // The field `drain_until` is the deadline that the latest renewal allows. The
                // phase's `until` is the fixed limit of the whole drain.
                Some(Instant::from_nanos(self.drain_until.min(until)))
            }
            _ => None,
        }
    }

    /// Returns the place to hand over after a graceful shutdown. Send it to the registry as the
    /// final request.
    pub fn left(&self) -> Option<Left> {
        let (HandOffPhase::Left { announced }, Some(clock)) = (self.phase, self.clock) else {
            return None;
        };
        let latest = self.implied?;
        // The successor treats the share's first pair as the latest one, so put `implied`, the pair
        // from the latest reply, first. `owned` may have it second: if the replies imply the pairs
        // A, B and A again, the last one renews the share `[B, A]` without reordering it.
        let [first, second] = self.owned?.pairs();
        let previous = if latest == first { second } else { first };
        let place = Place {
            interval: self.interval,
            stamp: self.stamp?,
            index: self.index,
            replicas: self.replicas,
            share: Share::new(latest, previous),
            stage: self.stage,
        };
        // The registry refuses the place if its clock is outside the window `between`, because that
        // clock has then stepped since our last reply. `expected` is a lower bound, and the request
        // still has to travel, so allow more lateness than earliness. A leap ahead by half the gap
        // can thus go unnoticed here, and the successor tolerates another quarter. The sum stays
        // below the gap, which separates two owners of a task.
        let expected = clock.earliest_at(self.sent).as_micros();
        let gap = self.timing.gap_micros();
        let between = [expected - gap / 4, expected + gap / 2];
        Some(Left { place, announced, between: between.map(ServerTime::from_micros) })
    }

    /// Returns whether a leaving worker has lost the lease that it meant to hand over, and has no
    /// drain to wait for. It then stops at once.
    pub(super) const fn has_nothing_to_hand_over(&self) -> bool {
        let only_waits = matches!(
            self.phase,
            HandOffPhase::Announcing
                | HandOffPhase::Lingering { .. }
                | HandOffPhase::Draining { is_drained: true, .. }
        );
        only_waits && self.owned.is_none()
    }

    /// Returns whether a graceful shutdown has revoked the consumer's lease. `owned` may still be
    /// set, because the worker keeps the place for its successor, but no new task may start.
    pub(super) const fn is_revoked(&self) -> bool {
        matches!(self.phase, HandOffPhase::Draining { .. } | HandOffPhase::Left { .. })
    }

    /// Queues a hand-off request: an announcement or a standby's poll, depending on the phase.
    fn queue_hand_off(&mut self, now: u64) {
        let register_at = self.register_at;
        self.queue_registration(now);
        self.is_hand_off = true;
        // Queueing a request clears the schedule, but an announcement is no registration: the
        // worker must still register at its turn.
        if self.phase == HandOffPhase::Announcing {
            self.register_at = register_at;
        }
    }

    /// Queues the request that the current phase calls for.
    pub(super) fn queue_next_request(&mut self, now: u64) {
        if matches!(self.phase, HandOffPhase::StandingBy { .. } | HandOffPhase::Refused { .. }) {
            self.queue_hand_off(now);
        } else {
            self.queue_registration(now);
        }
    }

    /// Handles a hand-off request that failed or timed out.
    pub(super) fn fail_hand_off(&mut self, now: u64, failure: Failure) {
        self.end_attempt();
        match (self.phase, failure) {
            (_, Failure::Mismatch { interval }) => {
                self.failures = self.failures.saturating_add(1);
                self.apply_conflict(now, interval);
                self.outbox.push(OutputKind::RegistrationFailed);
                self.report_schedule(now);
            }
            (HandOffPhase::Refused { .. }, Failure::Unknown | Failure::Repeatable) => {
                self.back_off(now);
            }
            // The lost reply may have granted a place. A retry returns the same place.
            (HandOffPhase::StandingBy { until, .. }, Failure::Unknown | Failure::Repeatable)
                if now < until =>
            {
                self.register_at =
                    now.saturating_add(self.timing.interval_nanos() / POLLS_PER_INTERVAL);
            }
            // Polling leads nowhere, so try an ordinary registration.
            (HandOffPhase::Refused { .. } | HandOffPhase::StandingBy { .. }, _) => self.join(now),
            // The announcement has failed. If the worker's turn has come, it registers and then
            // announces again. Otherwise it stops without a hand-off.
            _ if now >= self.register_at => self.queue_registration(now),
            _ => self.handle_stop(Instant::from_nanos(now)),
        }
    }

    /// Handles a refusal by a group with other parameters (rule 10): backs off, and remembers that
    /// group's `interval`, to wait out its leases later.
    pub(super) fn apply_conflict(&mut self, now: u64, interval: Duration) {
        let millis = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
        self.refused_by_millis = self.refused_by_millis.max(millis);
        self.back_off(now);
        // `Refused` would overwrite the phase of a leaving worker. That worker would then poll and
        // join the group again, instead of completing its shutdown.
        let stays = matches!(
            self.phase,
            HandOffPhase::Member | HandOffPhase::StandingBy { .. } | HandOffPhase::Refused { .. }
        );
        if stays && self.supports_hand_off && self.owned.is_none() {
            self.phase = HandOffPhase::Refused { free_at: NEVER };
        }
    }

    /// Advances a graceful shutdown after a registration has completed or failed.
    pub(super) fn continue_leaving(&mut self, now: u64) {
        match self.phase {
            HandOffPhase::Draining { announced, is_drained: true, .. } => {
                self.leave(now, announced);
            }
            HandOffPhase::Announcing | HandOffPhase::Lingering { .. }
                if self.owned.is_none() || self.failures > 0 =>
            {
                self.handle_stop(Instant::from_nanos(now));
            }
            HandOffPhase::Announcing => self.queue_hand_off(now),
            HandOffPhase::Lingering { announced } => self.drain(now, announced),
            _ => {}
        }
    }

    /// Returns whether a standby has no reason to wait, because the group is new or is about to
    /// rebalance anyway. `counts` are those of the current and the previous interval.
    fn is_group_changing(&self, at: ServerTime, counts: Option<[u32; 2]>) -> bool {
        let Some([current, previous]) = counts else { return true };
        // The current count rises until the last worker has had its turn. So compare it only in the
        // last three quarters of the closing gap, when no registration is expected any more.
        let is_count_complete = 4 * self.timing.nanos_to_next(at) <= 3 * self.timing.gap_nanos();
        is_count_complete && current != previous
    }

    /// Registers like any new worker.
    fn join(&mut self, now: u64) {
        self.phase = HandOffPhase::Member;
        self.queue_registration(now);
    }

    /// Revokes the consumer's lease and starts the drain.
    fn drain(&mut self, now: u64, announced: ServerTime) {
        // If the share has changed and the caller has not polled that yet, the consumer still works
        // on the previous share. Renewals do not cover those tasks, so they must not extend the
        // drain deadline, which `until = 0` ensures.
        let was_polled = !self.outbox.has(OutputKind::Yield);
        let longest = now.saturating_add(3 * self.timing.interval_nanos() / 2);
        let until = if was_polled { longest } else { 0 };
        self.phase = HandOffPhase::Draining { announced, until, is_drained: false };
        self.outbox.reason = Reason::Stopped;
        // `lease` returns `None` in this phase, so the caller gets this as an `Output::Expire`.
        self.outbox.push(OutputKind::Yield);
    }

    /// Stops, and offers the place to a successor if the worker certainly still holds it.
    fn leave(&mut self, now: u64, announced: ServerTime) {
        self.expire_due(now);
        if self.owned.is_none() || self.failures > 0 {
            self.handle_stop(Instant::from_nanos(now));
            return;
        }
        self.phase = HandOffPhase::Left { announced };
        self.stopped = true;
        // The caller now sends the place. `left` estimates the server's time for this moment.
        self.sent = now;
    }

    /// Takes over a place that the registry granted at the server time `at`. Returns `false` if the
    /// place has expired.
    ///
    /// `knows_clock` says that no step of the server's clock can have gone unnoticed. Otherwise the
    /// worker keeps the index, but waits like a new worker before it owns tasks.
    fn take_over(&mut self, now: u64, at: ServerTime, place: &Place, knows_clock: bool) -> bool {
        let length = self.timing.interval_nanos();
        // The place was last counted in interval `N`, and is valid until `N + 2` begins. By then
        // every worker must have left stage `N`.
        let until_stage_ends = match self.timing.interval_at(at).checked_sub(place.interval) {
            Some(0) => self.timing.nanos_to_next(at) + length,
            Some(1) => self.timing.nanos_to_next(at),
            _ => return false,
        };
        self.phase = HandOffPhase::Member;
        self.interval = place.interval;
        self.index = place.index;
        self.replicas = place.replicas;
        self.stamp = Some(place.stamp);
        self.implied = Some(place.share.pairs()[0]);
        let turn = self.timing.turn_nanos(place.index, place.replicas);
        // The next turn is in `N + 1`, which begins one interval before the stage ends. If that
        // turn has passed, the worker registers at once.
        let until_turn = (until_stage_ends + turn).saturating_sub(length);
        // The inherited registration expires one gap after that turn, or with the stage.
        let until_end = until_stage_ends.min(until_turn + self.timing.gap_nanos());
        self.expire_at = self.sent.saturating_add(until_end);
        if knows_clock {
            // Cancel the new worker's wait, which began with the first reply.
            self.own_from = 0;
            // Our fencing token will be `place.interval`. The predecessor's is `place.stage`, the
            // interval in which its lease was granted. If that is the same interval, the tokens
            // would be equal, so wait for the next registration.
            if place.stage < place.interval {
                self.own(place.share, until_stage_ends);
            }
        } else {
            self.wait_out_current_leases(now);
        }
        if until_turn == 0 {
            self.queue_registration(now);
        } else {
            self.register_at = now.saturating_add(until_turn);
        }
        self.expire_due(now);
        true
    }
}
