//! Virtual time, in ticks.
//!
//! Shuttle runs all tasks of a test on one real thread. So the thread-locals in this package are
//! common to those tasks, and using them causes no switch.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::{Either, select};
use n_and_i::{Instant, Runtime, WorkerId};

use crate::scheduler::preempt;

/// Timers fire only at whole ticks, so that many tasks run at the same instant and can race.
pub const TICK: Duration = Duration::from_millis(50);

thread_local! {
    static NOW: Cell<u32> = const { Cell::new(0) };
    /// The waiting timers, by their tick and id.
    static TIMERS: RefCell<BTreeMap<(u32, u64), Waker>> = RefCell::default();
}

/// The workers' runtime.
pub struct Clock;

impl Runtime for Clock {
    fn now(&self) -> Instant {
        preempt();
        let reading = Instant::from_elapsed(TICK * now());
        preempt();
        reading
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        let count = duration.as_nanos().div_ceil(TICK.as_nanos());
        ticks(count.try_into().unwrap_or(u32::MAX))
    }

    fn simulated_id(&self) -> Option<WorkerId> {
        Some(WorkerId::from_u128(fastrand::u128(..)))
    }
}

pub fn now() -> u32 {
    NOW.get()
}

pub fn reset() {
    NOW.set(1);
    TIMERS.take();
}

/// Moves to the next tick, and fires its timers.
pub fn advance() {
    NOW.set(now() + 1);
    let later = TIMERS.with_borrow_mut(|timers| timers.split_off(&(now() + 1, 0)));
    let due = TIMERS.replace(later);
    due.into_values().for_each(Waker::wake);
}

/// Waits for this many ticks.
pub fn ticks(count: u32) -> Timer {
    Timer { tick: now().saturating_add(count), id: fastrand::u64(..) }
}

/// Waits for a random number of ticks, which may be zero.
pub fn up_to(count: u32) -> Timer {
    ticks(fastrand::u32(..=count))
}

/// Returns whether `future` completes within this many ticks. If not, it is cancelled.
pub async fn ends_within(count: u32, future: impl Future) -> bool {
    // Poll the timer first. Otherwise its wake-up could make up for one that `future` has lost.
    matches!(select(ticks(count), pin!(future)).await, Either::Right(_))
}

pub struct Timer {
    tick: u32,
    id: u64,
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if now() >= self.tick {
            return Poll::Ready(());
        }
        TIMERS.with_borrow_mut(|timers| timers.insert((self.tick, self.id), cx.waker().clone()));
        Poll::Pending
    }
}

/// A cancelled timer must wake nobody, or it would hide a lost wake-up.
impl Drop for Timer {
    fn drop(&mut self) {
        TIMERS.with_borrow_mut(|timers| timers.remove(&(self.tick, self.id)));
    }
}
