//! Decides when a failed registration is retried (rule 7 of [`crate::rules::pairs`]).
//!
//! A member must register before the next worker's turn. Otherwise the two swap indices, and both
//! pause their work. So a member retries at once, and again after `T/32`. If both quick retries
//! fail, the registry is probably down, and the member falls back to the exponential backoff. An
//! outage therefore costs the registry two more requests per member than the backoff alone.

use super::Machine;
use crate::time::NANOS_PER_MICRO;

/// How many retries precede the backoff.
const QUICK_RETRIES: u8 = 2;

/// How often the backoff doubles, from `T/8` up to `T`.
const MAX_DOUBLINGS: u32 = 3;

impl Machine {
    /// Sends or schedules the retry of a failed registration. Call it only if the retry cannot make
    /// the registry count the worker twice.
    pub(super) fn retry(&mut self, now: u64) {
        // Back off in two cases. A worker without a valid index, which `stamp` being `None` shows,
        // has no turn to keep. And if an earlier failure in this series has led to a longer wait,
        // the worker's turn is over anyway.
        let has_place_in_order = self.stamp.is_some();
        let all_retries_were_quick = self.failures == u32::from(self.quick_retries) + 1;
        if !has_place_in_order || !all_retries_were_quick {
            self.back_off(now);
            return;
        }

        // The first two pauses precede the quick retries, and the third begins the backoff. Each
        // counts from when the failed request was sent, and they add up to `T/8`. So the third
        // retry is due `T/8` after the first failure, unless a quick retry takes longer to fail
        // than the pause after it. By default a lease ends `0.15 · T` after the turn, so the third
        // retry is the last one that can renew it.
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
                // The server's time is known only within bounds, so err towards a late retry. Pick
                // the interval by the upper bound, so that it has certainly not begun yet. Then
                // count the wait from when the latest reply arrived, the last moment at which the
                // server can have read `clock.at`, so that the retry cannot come before the turn.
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
