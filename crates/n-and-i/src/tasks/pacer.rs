//! Limits the rate at which a worker starts tasks, as a pure state machine.
//!
//! Newly gained partitions can bring thousands of tasks, whose starts together could overload the
//! user's servers. The rate limit is for the whole worker, but each partition has its own runner.
//! So the runners queue here for each start, and the first in the queue may go once enough time has
//! passed since the previous start.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i_core::Instant;

/// If starts fall behind their schedule, for example because a timer fired late, the pacer catches
/// up on at most this much time. This also limits a burst to about a tenth of the starts that are
/// allowed per second.
const SLACK: Duration = Duration::from_millis(100);

/// A queue of the partitions that want to start a task. Each partition has at most one place in the
/// queue, so the partitions start their tasks in rotation.
///
/// Only the first partition in the queue sets a timer. Each of the others stores a waker `W`, which
/// the caller wakes when that partition reaches the front.
pub(super) struct Pacer<W> {
    /// The time between two starts.
    spacing: Duration,
    /// The earliest time of the next start.
    next_start: Instant,
    /// The number of the latest ticket.
    issued: u64,
    /// The tickets in the order of their issue, each with a waker while it waits for others.
    queue: BTreeMap<StartTicket, Option<W>>,
}

/// A place in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StartTicket(u64);

/// When the holder of a ticket may start a task.
#[derive(PartialEq, Debug)]
pub(super) enum StartTurn {
    /// Start one task, and leave the queue.
    Now,
    /// The ticket is first in the queue. Poll again at this time.
    At(Instant),
    /// Other tickets come first. Poll again when woken.
    AfterOthers,
}

impl<W> Pacer<W> {
    pub(super) fn new(per_second: NonZeroU32) -> Self {
        let spacing = Duration::from_secs(1) / per_second.get();
        Self { spacing, next_start: Instant::ORIGIN, issued: 0, queue: BTreeMap::new() }
    }

    /// Takes the last place in the queue.
    pub(super) fn join(&mut self) -> StartTicket {
        self.issued += 1;
        self.queue.insert(StartTicket(self.issued), None);
        StartTicket(self.issued)
    }

    /// Returns when the holder of `ticket` may start. Keeps `waker` if others come first.
    pub(super) fn poll_turn(&mut self, now: Instant, ticket: StartTicket, waker: W) -> StartTurn {
        if self.queue.keys().next() != Some(&ticket) {
            self.queue.insert(ticket, Some(waker));
            return StartTurn::AfterOthers;
        }
        if now < self.next_start {
            return StartTurn::At(self.next_start);
        }
        // Schedule the next start from when this start was due, not from now. Otherwise each late
        // timer would lower the rate. But count from no earlier than `SLACK` ago, or a long idle
        // period would allow a large burst of starts.
        let elapsed = now.saturating_duration_since(Instant::ORIGIN);
        let earliest = Instant::from_elapsed(elapsed.saturating_sub(SLACK));
        self.next_start = self.next_start.max(earliest).saturating_add(self.spacing);
        StartTurn::Now
    }

    /// Gives up a place in the queue. If the partition that is now at the front has stored a waker,
    /// this returns the waker, and the caller must wake it.
    pub(super) fn leave(&mut self, ticket: StartTicket) -> Option<W> {
        self.queue.remove(&ticket);
        self.queue.values_mut().next()?.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_stall_only_a_small_burst_of_tasks_starts_and_in_queue_order() {
        let at = |millis| Instant::from_elapsed(Duration::from_millis(millis));
        let mut pacer = Pacer::new(NonZeroU32::new(100).unwrap());
        let tickets: Vec<_> = (0..251).map(|_| pacer.join()).collect();
        assert_eq!(pacer.poll_turn(at(10_000), tickets[11], "twelfth"), StartTurn::AfterOthers);
        for (index, &ticket) in tickets[..11].iter().enumerate() {
            assert_eq!(pacer.poll_turn(at(20_000), ticket, ""), StartTurn::Now);
            assert_eq!(pacer.leave(ticket), (index == 10).then_some("twelfth"));
        }
        assert_eq!(pacer.poll_turn(at(20_000), tickets[11], ""), StartTurn::At(at(20_010)));
        assert_eq!(pacer.poll_turn(at(90_000), tickets[11], ""), StartTurn::Now);
    }
}
