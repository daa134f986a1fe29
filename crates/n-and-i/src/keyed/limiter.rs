//! Decides when a call of the storage may start, as a pure state machine.
//!
//! Without a limit, calls queue inside the storage, usually for a connection of its pool. Once that
//! wait nears the timeout, each call gets its connection just before it is cancelled. Nothing
//! succeeds any more, and the failures cause further loads, so the overload outlasts its cause.
//! Here, calls wait outside the storage, before their timeout starts:
//!
//! - Only `limit` calls run at a time. The limit rises while more calls do not slow the storage
//!   down, and halves after a timeout.
//! - Saves go first, but leave an eighth of the limit to loads. One save may always run.
//! - A call that has waited too long is refused.
//!
//! All durations are fractions of the storage timeout, so that users set only that.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use n_and_i_core::Instant;

use crate::telemetry::storage::Operation;

/// The limit at the start, to which it returns while calls are slow but succeed.
const USUAL_LIMIT: usize = 50;
const MIN_LIMIT: usize = 4;
const MAX_LIMIT: usize = 500;
/// How many loads may wait, and likewise how many saves. Further ones are refused at once.
const MAX_WAITING: usize = 20_000;
/// How many hung calls may be left running, beside the limit.
const MAX_LEFT_RUNNING: usize = 3;
/// A key's call is left running only after this many of its calls were cancelled. Cancelling cures
/// the most common hang, a connection that has gone silent.
const HANGS_TO_CANCEL: u8 = 2;

/// The calls of one worker. A `Ticket` stands for a call that waits, such as a channel.
pub(super) struct Limiter<Ticket> {
    limit: usize,
    loads: Lane<Ticket>,
    saves: Lane<Ticket>,
    left_running: usize,
    /// When a timeout last halved the limit.
    halved_at: Option<Instant>,
    /// When a slow call last raised the limit.
    raised_at: Option<Instant>,
    /// The moving average of the latency while at most `USUAL_LIMIT` calls run.
    usual_latency: Duration,
    /// When the newest call started that has succeeded well within the timeout.
    last_quick_start: Option<Instant>,
    last_success: Option<Instant>,
    last_timeout: Option<Instant>,
}

/// The loads, or the saves.
struct Lane<Ticket> {
    running: usize,
    /// The calls that wait, with the times at which they began to, the oldest first.
    waiting: VecDeque<(Instant, Ticket)>,
    /// Whether a call was refused since the queue was last empty.
    is_overloaded: bool,
}

/// What becomes of a call that has waited.
#[derive(PartialEq, Debug)]
pub(super) enum Verdict<Ticket> {
    /// The call may start. Its end must be [reported](Limiter::handle_end).
    Start(Ticket, Call),
    Refuse(Ticket),
}

/// A call that has started.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Call {
    operation: Operation,
    started_at: Instant,
    /// Whether it started within `USUAL_LIMIT`.
    is_usual: bool,
}

/// How a call has ended.
#[derive(Clone, Copy)]
pub(super) enum CallEnd {
    Succeeded,
    TimedOut,
    /// It failed, or was never made. That tells nothing about how much the storage can take.
    Other,
}

/// Returns how long a call may wait. A burst gets time to clear. In a lasting overload, a long wait
/// would only delay every caller, and serve no more of them.
pub(super) fn longest_wait(timeout: Duration, is_overloaded: bool) -> Duration {
    if is_overloaded { timeout / 10 } else { timeout / 2 }
}

impl<Ticket> Limiter<Ticket> {
    pub(super) const fn new() -> Self {
        Self {
            limit: USUAL_LIMIT,
            loads: Lane::new(),
            saves: Lane::new(),
            left_running: 0,
            halved_at: None,
            raised_at: None,
            usual_latency: Duration::ZERO,
            last_quick_start: None,
            last_success: None,
            last_timeout: None,
        }
    }

    /// Queues a call. Returns its ticket if the queue is full.
    pub(super) fn enqueue(
        &mut self,
        now: Instant,
        operation: Operation,
        ticket: Ticket,
    ) -> Result<(), Ticket> {
        let waiting = &mut self.lane(operation).waiting;
        if waiting.len() >= MAX_WAITING {
            return Err(ticket);
        }
        waiting.push_back((now, ticket));
        Ok(())
    }

    /// Returns the next verdict. Call this until it returns `None`: after every input, and whenever
    /// a call has waited for either value of [`longest_wait`].
    pub(super) fn poll(&mut self, now: Instant, timeout: Duration) -> Option<Verdict<Ticket>> {
        for lane in [&mut self.saves, &mut self.loads] {
            if let Some(ticket) = lane.take_overdue(now, timeout) {
                return Some(Verdict::Refuse(ticket));
            }
        }
        let running = self.loads.running + self.saves.running;
        // Otherwise loads that hang could stop the updates of all keys that are in memory.
        let is_only_save = self.saves.running == 0 && !self.saves.waiting.is_empty();
        if running >= self.limit && !is_only_save {
            return None;
        }
        // Without a share for loads, a few busy keys could keep all others from being loaded.
        let loads_are_due =
            !self.loads.waiting.is_empty() && self.loads.running < self.limit.div_ceil(8);
        let is_load = self.saves.waiting.is_empty() || (loads_are_due && !is_only_save);
        let operation = if is_load { Operation::Load } else { Operation::Save };
        let lane = self.lane(operation);
        let (_, ticket) = lane.waiting.pop_front()?;
        lane.running += 1;
        Some(Verdict::Start(
            ticket,
            Call { operation, started_at: now, is_usual: running < USUAL_LIMIT },
        ))
    }

    /// Returns whether a call that is timing out should be put down to its key, as with a locked
    /// row. Otherwise the whole storage seems to hang: there are other calls, and none succeeds.
    pub(super) fn is_key_to_blame(&self, call: Call) -> bool {
        let since = Some(call.started_at);
        let is_alone = self.loads.running + self.saves.running == 1 && self.last_timeout <= since;
        is_alone || self.last_success > since
    }

    /// Frees a call's place, and adapts the limit to how it went.
    pub(super) fn handle_end(&mut self, now: Instant, timeout: Duration, call: Call, end: CallEnd) {
        self.lane(call.operation).running -= 1;
        match end {
            CallEnd::Succeeded => {
                self.last_success = Some(now);
                self.adapt_to_success(now, timeout, call);
            }
            CallEnd::TimedOut => {
                self.last_timeout = Some(now);
                // A call that started before the latest halving says nothing about the new limit.
                // Nor does one that a later call has overtaken: it hung, and was in no queue.
                let started_at = Some(call.started_at);
                if started_at >= self.halved_at && started_at >= self.last_quick_start {
                    self.limit = (self.limit / 2).max(MIN_LIMIT);
                    self.halved_at = Some(now);
                }
            }
            CallEnd::Other => {}
        }
    }

    fn adapt_to_success(&mut self, now: Instant, timeout: Duration, call: Call) {
        let latency = now.saturating_duration_since(call.started_at);
        if call.is_usual {
            self.usual_latency = (self.usual_latency / 8 * 7).saturating_add(latency / 8);
        }
        // The limit can double before the added calls show their latency. So it stops rising well
        // below the timeout, however slow the storage usually is.
        let tolerated = (self.usual_latency / 2).saturating_mul(3).clamp(timeout / 20, timeout / 4);
        let is_quick = latency <= tolerated;
        let has_backlog = !self.loads.waiting.is_empty() || !self.saves.waiting.is_empty();
        if is_quick {
            self.last_quick_start = self.last_quick_start.max(Some(call.started_at));
            if has_backlog || self.limit < USUAL_LIMIT {
                self.limit = (self.limit + 1).min(MAX_LIMIT);
            }
        } else if self.limit > USUAL_LIMIT {
            self.limit -= 1;
        } else if self.limit < USUAL_LIMIT && Some(call.started_at) >= self.raised_at {
            // The storage may be near its timeout, so try only one more call in each round.
            self.limit += 1;
            self.raised_at = Some(now);
        }
    }

    /// Decides whether a call that has timed out is left running, and returns for how long at most.
    /// `hangs` counts its key's timeouts, including this one. After `Some`, call
    /// [`handle_hung_call_end`](Self::handle_hung_call_end) once.
    ///
    /// Cancelling a call does not end its query. If that waits for a locked row, it keeps its
    /// connection, and each retry would strand one more until the pool is empty. A call that is
    /// left running tells when the lock is gone, and the key makes no such call meanwhile. The wait
    /// quadruples each time, so the number of stranded connections hardly grows.
    pub(super) fn leave_running(&mut self, timeout: Duration, hangs: u8) -> Option<Duration> {
        if hangs <= HANGS_TO_CANCEL || self.left_running >= MAX_LEFT_RUNNING {
            return None;
        }
        self.left_running += 1;
        Some(timeout.saturating_mul(4_u32.saturating_pow((hangs - HANGS_TO_CANCEL).into())))
    }

    pub(super) const fn handle_hung_call_end(&mut self) {
        self.left_running -= 1;
    }

    const fn lane(&mut self, operation: Operation) -> &mut Lane<Ticket> {
        match operation {
            Operation::Load => &mut self.loads,
            Operation::Save => &mut self.saves,
        }
    }
}

impl<Ticket> Lane<Ticket> {
    const fn new() -> Self {
        Self { running: 0, waiting: VecDeque::new(), is_overloaded: false }
    }

    /// Removes the oldest call if it has waited too long.
    fn take_overdue(&mut self, now: Instant, timeout: Duration) -> Option<Ticket> {
        let Some((since, _)) = self.waiting.front() else {
            self.is_overloaded = false;
            return None;
        };
        if now < since.saturating_add(longest_wait(timeout, self.is_overloaded)) {
            return None;
        }
        self.is_overloaded = true;
        self.waiting.pop_front().map(|(_, ticket)| ticket)
    }
}
