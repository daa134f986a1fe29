//! A pure state machine that decides when a slice ends, and when the runtime must check its
//! sockets.

#[cfg(test)]
mod tests;

use std::time::Duration;

use n_and_i_core::Instant;

use super::order::Interruption;

/// The maximum number of turns in one slice. It ensures that a slice ends even if the clock is
/// paused. The set has to yield, because the driver may run on the same thread and must renew its
/// lease.
pub(crate) const MAX_TURNS: usize = 128;

/// The length of a slice. No new turn begins after this time.
///
/// A slice does not end early when a future wakes itself. Combinators such as `buffered` wake
/// themselves once per round trip. If that ended the slice, each round trip would need another poll
/// of the set, and a busy runtime polls the set too rarely for that.
const TIME_SLICE: Duration = Duration::from_millis(10);

/// The lower and upper bound on how long a busy set works between two *checks*. In a check, the
/// runtime polls its sockets and timers.
///
/// By itself, Tokio checks only once every 61 polls, so the set requests checks explicitly. On an
/// otherwise idle thread, a check is quick, and frequent checks keep round trips short. But if
/// another task is busy too, the set has to wait for those 61 polls each time. To suit both cases,
/// the set works for as long as the last check took, within these bounds.
const MIN_IO_PERIOD: Duration = Duration::from_millis(1);
const MAX_IO_PERIOD: Duration = Duration::from_millis(100);

/// How many consecutive slices may be cut short after one turn because they began without budget.
///
/// Without budget, further turns would make no progress. The set also could not tell which futures
/// have a backlog, so those would end up in the same queues as the others.
///
/// However, the user may run the loop in a `join!` with a busy future that always uses up the whole
/// budget. So after this many slices, the futures get their turns even without budget, because they
/// must be able to notice a revocation.
const MAX_SLICES_WITHOUT_BUDGET: u8 = 8;

/// What a set remembers from one slice to the next.
#[derive(Default)]
pub(super) struct TimeSlices {
    /// How many slices in a row have begun without budget.
    slices_without_budget: u8,
    /// How long the set has worked since it last asked for a check.
    busy_for: Duration,
    /// When the set requested a check. Cleared when the next slice begins.
    check_asked_at: Option<Instant>,
    /// How long the latest check took.
    check_took: Duration,
}

/// A slice in progress.
pub(super) struct Slice {
    began: Instant,
    turns_left: usize,
    budget: Budget,
}

/// How much of the runtime's budget is available to the next turn of a slice.
#[derive(Clone, Copy)]
enum Budget {
    Whole,
    /// What other futures have left, which may be nothing.
    Partial,
    /// There is none, and the set has stopped waiting for it: see [`MAX_SLICES_WITHOUT_BUDGET`].
    Ignored,
}

/// When a set that still has woken futures wants its next poll.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum NextPoll {
    AtOnce,
    /// After the runtime has checked its sockets and timers.
    AfterIo,
}

impl TimeSlices {
    /// Begins a slice for a queue that holds `waiting` tickets. The slice gets at most that many
    /// turns, so that futures that keep waking each other cannot prolong it.
    pub(super) fn begin(&mut self, now: Instant, waiting: usize, has_budget: bool) -> Slice {
        if let Some(asked_at) = self.check_asked_at.take() {
            self.check_took = now.saturating_duration_since(asked_at);
        }
        let budget = if has_budget {
            self.slices_without_budget = 0;
            Budget::Whole
        } else {
            self.slices_without_budget = self.slices_without_budget.saturating_add(1);
            if self.slices_without_budget <= MAX_SLICES_WITHOUT_BUDGET {
                Budget::Partial
            } else {
                Budget::Ignored
            }
        };
        Slice { began: now, turns_left: waiting.min(MAX_TURNS), budget }
    }

    /// Ends a slice after which futures still wait for a turn.
    pub(super) fn end(&mut self, slice: &Slice, now: Instant) -> NextPoll {
        self.busy_for += now.saturating_duration_since(slice.began);
        let period = self.check_took.clamp(MIN_IO_PERIOD, MAX_IO_PERIOD);
        // If the slice began without budget, other work ran before it in the same poll. We do not
        // know for how long, so request a check in that case too.
        if self.busy_for < period && self.slices_without_budget == 0 {
            return NextPoll::AtOnce;
        }
        self.busy_for = Duration::ZERO;
        self.check_asked_at = Some(now);
        NextPoll::AfterIo
    }
}

impl Slice {
    pub(super) fn is_over(&self) -> bool {
        self.turns_left == 0
    }

    /// Records the end of a turn. Returns an interruption if the turn has spent the last of the
    /// budget.
    pub(super) fn end_turn(&mut self, now: Instant, has_budget: bool) -> Option<Interruption> {
        let interruption = match (self.budget, has_budget) {
            (Budget::Whole, false) => Some(Interruption::Backlog),
            (Budget::Partial, false) => Some(Interruption::PartialBudget),
            (Budget::Whole, true) => {
                self.budget = Budget::Partial;
                None
            }
            (Budget::Partial, true) | (Budget::Ignored, _) => None,
        };
        if interruption.is_some() || now >= self.began.saturating_add(TIME_SLICE) {
            self.turns_left = 0;
        } else {
            self.turns_left -= 1;
        }
        interruption
    }
}
