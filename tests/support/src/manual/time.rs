//! A runtime whose time passes only when a test says so.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_lite::future::Boxed;
use n_and_i::{Instant, Runtime};

use crate::Clock;

thread_local! {
    static STALLS: Cell<bool> = const { Cell::new(false) };
    static STALL: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

/// Sets what happens during a [`Fault::Stall`](crate::Fault::Stall): after the driver has read the
/// clock, and before it uses the reading.
pub fn on_stall(stall: impl FnOnce() + 'static) {
    STALL.set(Some(Box::new(stall)));
}

/// Calls the function from [`on_stall`], unless it has been called.
pub(crate) fn stall() {
    if let Some(stall) = STALL.take() {
        stall();
    }
}

/// The manual clock. Clones share their time. It reuses its timers, so a test can count a worker's
/// allocations.
#[derive(Clone, Default, Debug)]
pub struct Time {
    state: Arc<Mutex<State>>,
}

#[derive(Default, Debug)]
struct State {
    /// The time that has passed for the timers.
    timers: Duration,
    /// The time spent in suspend, which the clock counts and the timers do not.
    suspended: Duration,
    /// The deadline and the waker of each sleep, in the time of `timers`. `None` is a free slot.
    sleeps: Vec<Option<(Duration, Waker)>>,
    /// By how much the next sleep of the driver will be too short.
    early: Duration,
    /// How many sleeps the driver has started.
    started: usize,
}

impl Time {
    /// Returns the time. Unlike `Runtime::now`, this never triggers a planned stall.
    pub fn reading(&self) -> Instant {
        let state = self.lock();
        Instant::from_elapsed(state.timers + state.suspended)
    }

    /// Lets time pass. Calls `poll` at the start, at each timer, and at the end.
    pub fn pass(&self, mut duration: Duration, mut poll: impl FnMut()) {
        poll();
        while !duration.is_zero() {
            duration -= self.advance(duration);
            poll();
        }
    }

    /// Moves on to the next wake-up, but at most by `limit`. Returns by how much.
    pub fn advance(&self, limit: Duration) -> Duration {
        let mut state = self.lock();
        let sleeps = state.sleeps.iter().flatten();
        let left = sleeps.map(|(wake, _)| wake.saturating_sub(state.timers));
        let by = left.filter(|left| !left.is_zero()).fold(limit, Duration::min);
        state.timers += by;
        let slots = state.sleeps.len();
        drop(state);
        for slot in 0..slots {
            let state = self.lock();
            let due = state.sleeps[slot].clone().filter(|(wake, _)| *wake <= state.timers);
            // Unlock before waking, because a waker may read the clock.
            drop(state);
            if let Some((_, waker)) = due {
                waker.wake();
            }
        }
        by
    }

    /// Simulates a suspend of the computer: the clock advances, but the timers do not.
    pub fn suspend(&self, duration: Duration) {
        self.lock().suspended += duration;
    }

    /// Makes the driver's next sleep end early by this much.
    pub fn wake_early(&self, by: Duration) {
        self.lock().early = by;
    }

    /// How many sleeps the driver has started so far.
    pub fn started(&self) -> usize {
        self.lock().started
    }

    /// Returns a sleep for other code than the driver. It does not count in
    /// [`started`](Self::started), and never ends early.
    pub fn sleep_for(&self, duration: Duration) -> Sleep {
        let mut state = self.lock();
        let wake = state.timers + duration;
        let index = state.sleeps.iter().position(Option::is_none).unwrap_or_else(|| {
            state.sleeps.push(None);
            state.sleeps.len() - 1
        });
        state.sleeps[index] = Some((wake, Waker::noop().clone()));
        Sleep { state: Arc::clone(&self.state), index, wake }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

impl Runtime for Time {
    fn now(&self) -> Instant {
        let now = self.reading();
        if STALLS.replace(false) {
            stall();
        }
        now
    }

    async fn sleep(&self, duration: Duration) {
        let shorter = {
            let mut state = self.lock();
            state.started += 1;
            std::mem::take(&mut state.early)
        };
        self.sleep_for(duration.saturating_sub(shorter)).await;
    }
}

impl Clock for Time {
    fn reading(&self) -> Instant {
        self.reading()
    }

    fn delay(&self, duration: Duration) -> Boxed<()> {
        Box::pin(self.sleep_for(duration))
    }

    fn stall_at_next_reading(&self) {
        STALLS.set(true);
    }
}

/// A timer of the manual clock.
#[derive(Debug)]
pub struct Sleep {
    state: Arc<Mutex<State>>,
    index: usize,
    wake: Duration,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock().unwrap();
        if state.timers >= self.wake {
            return Poll::Ready(());
        }
        state.sleeps[self.index] = Some((self.wake, cx.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.state.lock().unwrap().sleeps[self.index] = None;
    }
}
