//! Lets the tasks of all partitions wait for the [`Limiter`]'s verdicts. It decides nothing itself.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};

use super::limiter::{Call, CallEnd, Limiter, TICKS, Verdict};
use crate::mutex;
use crate::runtime::Time;
use crate::telemetry::storage::Operation;

/// The channel on which a waiting call is sent its turn. Dropping it refuses the call.
type Ticket = oneshot::Sender<Turn>;

/// The storage calls of one `KeyedState`.
pub(super) struct Turns {
    time: Time,
    limiter: Mutex<Limiter<Ticket>>,
}

/// The right to make one call of the storage. Dropping it lets the next call start.
pub(super) struct Turn {
    turns: Arc<Turns>,
    timeout: Duration,
    call: Call,
    end: CallEnd,
}

impl Turns {
    pub(super) const fn new(time: Time) -> Self {
        Self { time, limiter: Mutex::new(Limiter::new()) }
    }

    /// Waits until a call may start, or returns `None` if it is refused. `timeout` is the storage
    /// timeout. Cancel safe.
    pub(super) async fn wait(
        self: &Arc<Self>,
        operation: Operation,
        timeout: Duration,
    ) -> Option<Turn> {
        let (ticket, mut turn) = oneshot::channel();
        let queued_at = {
            // Read the clock under the lock, so that the queue stays sorted by arrival time.
            let mut limiter = self.lock();
            let now = self.time.now();
            limiter.enqueue(now, operation, ticket);
            now
        };
        self.dispatch(operation, timeout);
        // Poll the limiter once per tick. It is otherwise polled only when a call arrives or ends,
        // which may not happen while all running calls hang.
        for ticks in 1..=TICKS {
            let deadline = queued_at.saturating_add(timeout / TICKS * ticks);
            match select(&mut turn, pin!(self.time.clone().sleep_until(deadline))).await {
                Either::Left((turn, _)) => return turn.ok(),
                Either::Right(_) => self.dispatch(operation, timeout),
            }
        }
        turn.await.ok()
    }

    /// Delivers all verdicts that are due. Wakers run outside the lock.
    fn dispatch(self: &Arc<Self>, operation: Operation, timeout: Duration) {
        loop {
            let mut limiter = self.lock();
            let now = self.time.now();
            match limiter.poll(now, timeout, operation) {
                None => return,
                // The waiting call has been cancelled, so free its place right here. The next arm
                // would free it too, by dropping the `Turn` that it cannot deliver, but that drop
                // calls `dispatch` again. The recursion could be deep, because all of a partition's
                // calls may have been cancelled at once.
                Some(Verdict::Start(ticket, call)) if ticket.is_canceled() => {
                    limiter.handle_end(now, timeout, call, CallEnd::Other);
                }
                Some(Verdict::Start(ticket, call)) => {
                    drop(limiter);
                    let turn = Turn { turns: Arc::clone(self), timeout, call, end: CallEnd::Other };
                    drop(ticket.send(turn));
                }
                Some(Verdict::Refuse(ticket)) => {
                    drop(limiter);
                    drop(ticket);
                }
            }
        }
    }

    /// Fixes the limit, or lets it adapt again if `limit` is zero.
    pub(super) fn set_limit(&self, limit: usize) {
        self.lock().fixed_limit = limit.try_into().ok();
    }

    fn lock(&self) -> MutexGuard<'_, Limiter<Ticket>> {
        mutex::lock(&self.limiter)
    }
}

impl Turn {
    /// Ends the call. Returns whether it has timed out because of its key, rather than because the
    /// whole storage hangs.
    pub(super) fn end(mut self, end: CallEnd) -> bool {
        self.end = end;
        matches!(end, CallEnd::TimedOut) && self.turns.lock().is_key_to_blame(self.call)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let now = self.turns.time.now();
        self.turns.lock().handle_end(now, self.timeout, self.call, self.end);
        self.turns.dispatch(self.call.operation, self.timeout);
    }
}
