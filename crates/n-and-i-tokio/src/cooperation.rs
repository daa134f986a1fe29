//! How a busy loop shares its thread with Tokio.
//!
//! A loop such as `run_each` regularly waits for a *check*, in which Tokio looks at its sockets and
//! timers. Otherwise a loop that is always ready would delay the renewal of its own lease.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use n_and_i::Cooperation;
use tokio::runtime::Handle as TokioHandle;
use tokio::task::coop;

/// The resolution of Tokio's timers. A timer that is due at once could complete without a check.
const SHORTEST_TIMER: Duration = Duration::from_millis(1);

/// Returns the cooperation for a loop on the current runtime. `driver_runtime` is `None` if the
/// user has spawned the driver.
pub(crate) fn for_current_runtime(driver_runtime: Option<&TokioHandle>) -> Cooperation {
    let wake_after_io = if can_use_other_threads(driver_runtime) {
        wake_after_any_check
    } else {
        wake_after_own_check
    };
    Cooperation { has_budget: coop::has_budget_remaining, wake_after_io }
}

/// Returns whether the current runtime has several threads, and timers that they can fire.
fn can_use_other_threads(driver_runtime: Option<&TokioHandle>) -> bool {
    let Ok(current) = TokioHandle::try_current() else { return false };
    // Tokio cannot be asked whether a runtime has timers, and panics if it has none. The driver's
    // runtime has them. If the user has spawned the driver, all timers use the current runtime.
    let has_timers = driver_runtime.is_none_or(|runtime| runtime.id() == current.id());
    has_timers && current.metrics().num_workers() > 1
}

/// Wakes the task after this thread's next check.
fn wake_after_own_check(cx: &mut Context<'_>) {
    // The first poll of `yield_now` hands the waker to the scheduler, which keeps it until then.
    _ = pin!(tokio::task::yield_now()).poll(cx);
}

/// Wakes the task after this thread's next check, or when another thread fires a short timer.
///
/// No thread can steal a task that has yielded. Without the timer, the loop would wait for its own
/// thread's next task, however long that computes, while the other threads are idle. Waking the
/// loop at once is no cure: if all threads are busy, none checks the sockets in time for a renewal.
fn wake_after_any_check(cx: &mut Context<'_>) {
    let once = Arc::new(WakeOnce { waker: cx.waker().clone(), has_woken: AtomicBool::new(false) });
    wake_after_own_check(&mut Context::from_waker(&Waker::from(Arc::clone(&once))));
    // Outside Tokio's worker threads, as in `main`, a yield wakes the task at once.
    if once.has_woken.load(Ordering::Relaxed) {
        return;
    }
    // A timer fires only in a check. Spawning also pushes this thread's next task out of the LIFO
    // slot, for which Tokio wakes an idle thread. That thread then watches the timers.
    tokio::spawn(async move {
        tokio::time::sleep(SHORTEST_TIMER).await;
        once.wake();
    });
}

/// Passes on only the first wake. A second one would end the task's next wait before its check.
struct WakeOnce {
    waker: Waker,
    has_woken: AtomicBool,
}

impl Wake for WakeOnce {
    fn wake(self: Arc<Self>) {
        if !self.has_woken.swap(true, Ordering::Relaxed) {
            self.waker.wake_by_ref();
        }
    }
}
