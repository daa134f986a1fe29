//! The worker's interface for jobs: holds and their deadlines.
//!
//! A job begins a [`Hold`] on its partition, which keeps the partition from moving to another
//! worker, and ends the hold when it is done. In between, it asks [`Worker::is_live`] whether to
//! start more work, and [`Worker::may_finish`] whether a side effect is still exclusive. When a
//! partition is revoked, its holds have the drain timeout to end.
//!
//! These methods run for every job, so they are cheap and queue no output. They check the lease
//! against the caller's time or the latest time that the worker has seen, whichever is later. That
//! way, an old clock reading cannot make an expired lease look valid.

use super::Worker;
use super::holds::Hold;
use crate::time::Instant;

impl Worker {
    /// Begins a hold under which one job may run. Returns `None` if the worker does not have a live
    /// lease on the partition.
    ///
    /// This method does not allocate, and causes no output that you would have to poll.
    #[must_use = "a job may start only under a hold"]
    pub fn begin_hold(&mut self, now: Instant, partition: u16) -> Option<Hold> {
        self.now = self.now.max(now);
        let now = self.now;
        if !self.machine.may_start(now, partition) {
            return None;
        }
        self.reports.handle_start(now, partition);
        Some(self.holds.begin(partition, self.machine.token()))
    }

    /// Ends a hold. Call this when the hold's job has ended.
    ///
    /// Returns `true` if this was the last hold on a revoked partition. In that case, wake the loop
    /// that calls [`poll_output`](Self::poll_output), because the next call releases the partition.
    #[expect(clippy::needless_pass_by_value, reason = "a hold must end only once")]
    pub fn end_hold(&mut self, now: Instant, hold: Hold) -> bool {
        self.now = self.now.max(now);
        self.holds.end(&hold)
    }

    /// Returns whether the job under this hold may start more work. This becomes false once the
    /// partition is revoked or the lease is about to expire, and the job should then wrap up.
    #[must_use]
    pub fn is_live(&self, now: Instant, hold: &Hold) -> bool {
        self.holds.is_current(hold) && self.machine.may_start(now.max(self.now), hold.partition())
    }

    /// Returns whether the hold still excludes other workers.
    ///
    /// Call this immediately before each side effect, with a fresh reading of the clock, and
    /// abandon the job if it returns `false`. If the side effect takes time, use
    /// [`deadline`](Self::deadline) instead.
    #[must_use]
    pub fn may_finish(&self, now: Instant, hold: &Hold) -> bool {
        now.max(self.now) < self.finish_by(hold)
    }

    /// Returns the time until which the hold excludes other workers, even if the partition is
    /// revoked right now and no further renewal succeeds. Use it as the timeout of a side effect.
    ///
    /// Call this again for each side effect. Renewals extend the deadline, so a job that reads it
    /// only once can never run for longer than one lease.
    ///
    /// You can rely on every returned deadline, with one exception: the lease is cut short if the
    /// store has lost its data, and a group with different parameters has then taken the group's
    /// name.
    #[must_use]
    pub fn deadline(&mut self, now: Instant, hold: &Hold) -> Instant {
        // The returned deadline assumes that any future revocation happens at `now` or later, so
        // advance the worker's time to `now`. Otherwise an input with an older clock reading could
        // start the drain timeout earlier, and release the partition before the promised time. If
        // `now` itself is an old reading, the result is only earlier, which is safe.
        self.now = self.now.max(now);
        self.holds.drain_until(hold).min(now.saturating_add(self.settings.drain_timeout))
    }

    /// Returns the time at which [`may_finish`](Self::may_finish) becomes false, given the worker's
    /// current state. Use it for a timer that cancels the job.
    ///
    /// Unlike [`deadline`](Self::deadline), this time is not guaranteed: an input can move it
    /// earlier or later. So read it again when the timer fires, and whenever
    /// [`shortenings`](Self::shortenings) has changed.
    #[must_use]
    pub fn finish_by(&self, hold: &Hold) -> Instant {
        self.holds.drain_until(hold)
    }

    /// Returns a counter that changes whenever the [`finish_by`](Self::finish_by) time of any hold
    /// may have moved earlier.
    ///
    /// Check the counter after each input. If it has changed, reset the timers that cancel your
    /// jobs.
    pub const fn shortenings(&self) -> u64 {
        self.holds.shortenings
    }
}
