//! Decides when a failed registration is retried (rule 7 of [`crate::rules::pairs`]).
//!
//! Workers register once per interval `T`, in the order of their indices, each at its *turn*. A
//! member must register before the next worker's turn. Otherwise the two swap indices, and pause.
//! So a member retries at once, and again after `T/32`. If both quick retries fail, the registry is
//! probably down, and the member falls back to the exponential backoff. An outage therefore costs
//! the registry two more requests per member than the backoff alone.

use super::Machine;
use crate::time::NANOS_PER_MICRO;

/// How many retries precede the backoff.
const QUICK_RETRIES: u8 = 2;

/// How often the backoff doubles, from `T/8` up to `T`.
const MAX_DOUBLINGS: u32 = 3;

impl Machine {
    /// Sends or schedules the retry of a registration that cannot be counted twice.
    pub(super) fn retry(&mut self, now: u64) {
        // Quick retries only protect the index of a worker that has one. And once a failure in this
        // series has led to a longer wait, the worker's turn is over anyway.
        // A stamp, the id of the counter that issued the index, is kept only while that is valid.
        let has_place_in_order = self.stamp.is_some();
        let all_retries_were_quick = self.failures == u32::from(self.quick_retries) + 1;
        if !has_place_in_order || !all_retries_were_quick {
            self.back_off(now);
            return;
        }

        // The pauses count from when the failed request was sent, and add up to `T/8`. So the first
        // retry of the backoff is due `T/8` after the first failure, however long the quick retries
        // took to fail. With the default gap, that retry is the last one that can renew the lease.
        let step = self.timing.interval_nanos() / 32;
        let pause = match self.quick_retries {
            0 => 0,
            1 => step,
            _ => 3 * step,
        };
        self.quick_retries = QUICK_RETRIES.min(self.quick_retries + 1);
        let due = self.sent.saturating_add(pause);
        if due <= now {
            self.queue_registration(now);
        } else {
            self.register_at = due;
        }
    }

    /// Schedules a retry after `T/8`, `T/4`, `T/2`, and from then on `T`.
    pub(super) fn back_off(&mut self, now: u64) {
        let length = self.timing.interval_nanos();
        let slow_retries = self.failures.saturating_sub(u32::from(self.quick_retries));
        let doublings = slow_retries.saturating_sub(1).min(MAX_DOUBLINGS);
        self.register_at = now.saturating_add((length / 8) << doublings);
    }

    /// Returns when to retry a registration that may have been counted: at the worker's turn in the
    /// next interval, so that no interval counts it twice (rule 7). Falls back to one interval from
    /// now if the server's time or the group's size is unknown.
    pub(super) fn turn_in_next_interval(&self, now: u64) -> u64 {
        let length = self.timing.interval_nanos();
        match self.clock {
            Some(clock) if self.replicas != 0 => {
                // Both roundings make the retry late rather than early. The upper bound on the
                // server's time picks an interval that has certainly not begun yet. Counting from
                // the arrival of the sample assumes the lower bound, so the retry cannot arrive
                // before the turn.
                let latest = clock.latest_at(now);
                let ahead = (latest.as_micros() - clock.at.as_micros()) * NANOS_PER_MICRO;
                let turn = self.timing.turn_nanos(self.index, self.replicas);
                let until_turn = ahead + self.timing.nanos_to_next(latest) + turn;
                clock.received.saturating_add(until_turn)
            }
            _ => now.saturating_add(length),
        }
    }
}
