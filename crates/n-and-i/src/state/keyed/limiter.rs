//! Decides when a call of the storage may start, as a pure state machine.
//!
//! Without a limit, calls queue inside the storage, usually for a connection of its pool. Once that
//! wait nears the timeout, each call gets its connection just before it is cancelled. Nothing
//! succeeds any more, and the failures cause further loads, so the overload outlasts its cause.
//! Here, calls wait outside the storage, before their timeout starts.
//!
//! Loads and saves each have a [`Lane`] with its own limit, so neither can starve the other.
//! All durations are fractions of the storage timeout, so that users set only that.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::time::Duration;

use n_and_i_core::Instant;

use crate::telemetry::storage::Operation;

/// The limit at the start, to which it returns while calls are slow but succeed.
const USUAL_LIMIT: usize = 50;
const MIN_LIMIT: usize = 4;
/// This many calls in a row that end after their callers have left signal overload. A single one
/// may be a client that has disconnected during a burst, whose other callers still wait.
const LATE_CALLS_IN_OVERLOAD: u8 = 4;
/// The storage timeout is divided into this many *ticks*.
pub(super) const TICKS: u32 = 10;

/// The calls of one worker. A `Ticket` stands for a call that waits, such as a channel.
pub(super) struct Limiter<Ticket> {
    /// The user's limit for each lane, which overrides the adaptive one.
    pub(super) fixed_limit: Option<NonZeroUsize>,
    loads: Lane<Ticket>,
    saves: Lane<Ticket>,
    last_success: Option<Instant>,
    last_timeout: Option<Instant>,
}

/// The loads, or the saves. They normally start in the order of their arrival.
struct Lane<Ticket> {
    limit: usize,
    running: usize,
    /// The calls that wait, with their arrival times: one per key, each for at most a timeout.
    waiting: VecDeque<(Instant, Ticket)>,
    /// Whether a call was refused, or several were too late, since the queue was last empty.
    is_overloaded: bool,
    /// How many calls in a row have succeeded too late for their callers.
    late_calls: u8,
    /// When a call last succeeded.
    succeeded_at: Instant,
    /// When a call last succeeded after the answers had been overdue.
    stall_ended_at: Instant,
    /// The moving average of the latency while at most `USUAL_LIMIT` calls run.
    usual_latency: Duration,
    /// Since when calls have run under the current limit, and none has ended.
    silent_since: Instant,
    /// When all places were last taken. A limit that no call reaches does not rise.
    full_at: Instant,
    /// When a slow call last raised the limit.
    raised_at: Instant,
    /// The timeout of a call that started before this says nothing about the limit. Either the
    /// limit was cut since, or a quick call has overtaken it, so it hung and was in no queue.
    ignores_timeouts_before: Instant,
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
    pub(super) operation: Operation,
    queued_at: Instant,
    started_at: Instant,
    /// Whether it started within `USUAL_LIMIT`.
    is_usual: bool,
}

/// How a call has ended.
#[derive(Clone, Copy)]
pub(super) enum CallEnd {
    Succeeded,
    /// It has succeeded, but its callers had all given up by then.
    Abandoned,
    TimedOut,
    /// It failed, or was never made. That tells nothing about how much the storage can take.
    Other,
}

impl<Ticket> Limiter<Ticket> {
    pub(super) const fn new() -> Self {
        Self {
            fixed_limit: None,
            loads: Lane::new(),
            saves: Lane::new(),
            last_success: None,
            last_timeout: None,
        }
    }

    pub(super) fn enqueue(&mut self, now: Instant, operation: Operation, ticket: Ticket) {
        self.lane(operation).waiting.push_back((now, ticket));
    }

    /// Returns a lane's next verdict. Call this until it returns `None`: after every input, and
    /// whenever a call has waited for another tick.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        timeout: Duration,
        operation: Operation,
    ) -> Option<Verdict<Ticket>> {
        let fixed_limit = self.fixed_limit;
        let lane = self.lane(operation);
        if let Some(ticket) = lane.take_overdue(now, timeout / TICKS) {
            return Some(Verdict::Refuse(ticket));
        }
        if fixed_limit.is_none() {
            lane.adapt_to_silence(now, timeout / TICKS);
        }
        if lane.running >= fixed_limit.map_or(lane.limit, NonZeroUsize::get) {
            lane.full_at = now;
            return None;
        }
        let (queued_at, ticket) = lane.waiting.pop_front()?;
        lane.running += 1;
        let is_usual = lane.running <= USUAL_LIMIT;
        Some(Verdict::Start(ticket, Call { operation, queued_at, started_at: now, is_usual }))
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
        self.lane(call.operation).silent_since = now;
        match end {
            CallEnd::Succeeded | CallEnd::Abandoned => {
                self.last_success = Some(now);
                let lane = self.lane(call.operation);
                lane.record_success(now, timeout / TICKS);
                lane.adapt_to_success(now, timeout, call);
                // A caller that leaves early says nothing about the queue.
                let is_late = now.saturating_duration_since(call.queued_at) >= timeout / 2;
                // Nor does a call that ran through a stall. One stall makes all running calls late
                // at once, although the queue behind them may clear in time.
                let was_stalled = call.started_at < lane.stall_ended_at;
                lane.count_late_calls(is_late && !was_stalled && matches!(end, CallEnd::Abandoned));
            }
            CallEnd::TimedOut => {
                self.last_timeout = Some(now);
                self.lane(call.operation).adapt_to_timeout(now, call);
            }
            CallEnd::Other => {}
        }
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
        Self {
            limit: USUAL_LIMIT,
            running: 0,
            waiting: VecDeque::new(),
            is_overloaded: false,
            late_calls: 0,
            succeeded_at: Instant::ORIGIN,
            stall_ended_at: Instant::ORIGIN,
            usual_latency: Duration::ZERO,
            silent_since: Instant::ORIGIN,
            full_at: Instant::ORIGIN,
            raised_at: Instant::ORIGIN,
            ignores_timeouts_before: Instant::ORIGIN,
        }
    }

    fn record_success(&mut self, now: Instant, tick: Duration) {
        if self.is_overdue(now.saturating_duration_since(self.succeeded_at), tick) {
            self.stall_ended_at = now;
        }
        self.succeeded_at = now;
    }

    /// Returns whether answers are a tick overdue after this silence.
    fn is_overdue(&self, silence: Duration, tick: Duration) -> bool {
        silence >= tick.saturating_add(self.usual_latency)
    }

    /// Raises the limit while more calls do not slow the storage down.
    fn adapt_to_success(&mut self, now: Instant, timeout: Duration, call: Call) {
        let latency = now.saturating_duration_since(call.started_at);
        let is_quick = latency <= timeout / 2;
        if is_quick {
            self.ignores_timeouts_before = self.ignores_timeouts_before.max(call.started_at);
        }
        if call.is_usual {
            self.usual_latency = (self.usual_latency / 8 * 7).saturating_add(latency / 8);
        }
        let tolerated = (self.usual_latency / 2).saturating_mul(3).max(timeout / 20);
        if latency > tolerated && self.limit > USUAL_LIMIT {
            self.limit -= 1;
        } else if self.full_at >= call.started_at || self.limit < USUAL_LIMIT {
            // The limit can double before the added calls show their latency. So a storage that
            // may be near its timeout gets only one more call in each round.
            if is_quick {
                self.limit += 1;
            } else if call.started_at >= self.raised_at {
                self.limit += 1;
                self.raised_at = now;
            }
        }
    }

    /// Detects an overload whose callers give up before the timeout. No call then waits long enough
    /// to be refused. The queue stays as long as the callers' deadline, and every call is too late.
    const fn count_late_calls(&mut self, is_too_late: bool) {
        self.late_calls = if is_too_late { self.late_calls.saturating_add(1) } else { 0 };
        if self.late_calls >= LATE_CALLS_IN_OVERLOAD {
            self.is_overloaded = true;
        }
    }

    fn adapt_to_timeout(&mut self, now: Instant, call: Call) {
        if call.started_at >= self.ignores_timeouts_before {
            self.limit = (self.limit.min(USUAL_LIMIT) / 4).max(MIN_LIMIT);
            self.ignores_timeouts_before = now;
        }
    }

    /// Raises the limit by half if answers are a tick overdue. A busy pool answers steadily. So the
    /// running calls are slow by nature, hang, or wait for calls that they have queued here through
    /// another task. Those are the newest ones, which therefore get the added places.
    fn adapt_to_silence(&mut self, now: Instant, tick: Duration) {
        let silence = now.saturating_duration_since(self.silent_since);
        if self.running == 0 {
            self.silent_since = now;
        } else if self.running >= self.limit && self.is_overdue(silence, tick) {
            let added = self.waiting.len().min(self.running / 2);
            self.waiting.rotate_right(added);
            self.limit = self.running + added;
            self.silent_since = now;
        }
    }

    /// Removes the oldest call if it has waited too long. A burst gets a whole timeout to clear. In
    /// a lasting overload, a long wait would only delay every caller, and serve no more of them.
    fn take_overdue(&mut self, now: Instant, tick: Duration) -> Option<Ticket> {
        let Some((since, _)) = self.waiting.front() else {
            self.is_overloaded = false;
            return None;
        };
        let longest_wait = if self.is_overloaded { tick } else { tick * TICKS };
        if now < since.saturating_add(longest_wait) {
            return None;
        }
        self.is_overloaded = true;
        self.waiting.pop_front().map(|(_, ticket)| ticket)
    }
}
