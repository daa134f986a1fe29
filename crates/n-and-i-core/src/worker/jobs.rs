//! The worker's interface for jobs: holds and their deadlines.
//!
//! A job begins a [`Hold`] on its partition, which keeps the partition from moving to another
//! worker, and ends the hold when it is done. In between, it asks [`Worker::is_live`] whether to
//! start more work, and [`Worker::may_finish`] whether a side effect is still exclusive. When a
//! partition is revoked, its holds have the drain timeout to end.
//!
//! These methods run for every job, so they stay cheap and queue no output. They check the lease at
//! the later of the caller's time and the latest time that the worker has seen, so that an old
//! clock reading cannot revive a lease.

use super::Worker;
use super::holds::Hold;
use crate::time::Instant;

impl Worker {
    /// Returns a hold under which one job may run, or `None` unless the worker has a live lease on
    /// the partition.
    ///
    /// It causes no output, and does not allocate.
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

    /// Ends a hold, when its job has ended. Returns whether it was the last hold on a revoked
    /// partition. The next [`poll_output`](Self::poll_output) then releases the partition, so wake
    /// the loop that polls.
    #[expect(clippy::needless_pass_by_value, reason = "a hold must end only once")]
    pub fn end_hold(&mut self, now: Instant, hold: Hold) -> bool {
        self.now = self.now.max(now);
        self.holds.end(&hold)
    }

    /// Returns whether the job under this hold may go on with new work. Once the partition is
    /// revoked, or the lease is about to expire, it should wrap up.
    #[must_use]
    pub fn is_live(&self, now: Instant, hold: &Hold) -> bool {
        self.holds.is_current(hold) && self.machine.may_start(now.max(self.now), hold.partition())
    }

    /// Returns whether the hold still excludes other workers. Ask immediately before each side
    /// effect, with a fresh reading of the clock, and abandon the job if the answer is no. If the
    /// side effect takes time, use [`deadline`](Self::deadline) instead.
    #[must_use]
    pub fn may_finish(&self, now: Instant, hold: &Hold) -> bool {
        now.max(self.now) < self.finish_by(hold)
    }

    /// Returns until when the hold excludes other workers, even if the partition is revoked now and
    /// no renewal succeeds. Use it as the timeout of a side effect.
    ///
    /// Ask again for each side effect: renewals move the deadline, and a job that reads it only
    /// once can never outlast one lease. You can rely on each deadline that it returns, with one
    /// exception: the lease is cut short if the store has lost its data and a group with other
    /// parameters has taken the name.
    #[must_use]
    pub fn deadline(&mut self, now: Instant, hold: &Hold) -> Instant {
        // The result is a promise that rests on a revocation happening at `now` or later. Advance
        // the worker's time, or an input with an older clock reading could start the drain timeout
        // earlier, and release the partition before the promised time. An old `now` here only makes
        // the result earlier, which is safe.
        self.now = self.now.max(now);
        self.holds.drain_until(hold).min(now.saturating_add(self.settings.drain_timeout))
    }

    /// Returns the time from which [`may_finish`](Self::may_finish) is false, as things stand. Use
    /// it for a timer that cancels the job.
    ///
    /// Unlike [`deadline`](Self::deadline), it is no promise: an input can move it either way. So
    /// read it again when the timer fires, and when [`shortenings`](Self::shortenings) has changed.
    #[must_use]
    pub fn finish_by(&self, hold: &Hold) -> Instant {
        self.holds.drain_until(hold)
    }

    /// Returns a number that changes whenever [`finish_by`](Self::finish_by) of any hold may have
    /// moved earlier. Compare it after each input, and if it has changed, set the timers that
    /// cancel jobs again.
    pub const fn shortenings(&self) -> u64 {
        self.holds.shortenings
    }
}
