//! How a busy loop shares its thread with Tokio.
//!
//! A loop such as `run_each` regularly yields until Tokio has polled its sockets and timers. This
//! module calls that poll a *check*. Without these pauses, a loop that always has work to do would
//! delay the renewal of its own lease.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use n_and_i::Cooperation;
use tokio::runtime::Handle as TokioHandle;
use tokio::task::coop;

/// The resolution of Tokio's timers. A shorter timer could complete immediately, without waiting
/// for a check.
const SHORTEST_TIMER: Duration = Duration::from_millis(1);

/// Returns the hooks with which a loop on the current runtime yields to Tokio. `driver_runtime` is
/// `None` if the user has spawned the worker's driver manually.
pub(crate) fn for_current_runtime(driver_runtime: Option<&TokioHandle>) -> Cooperation {
    let wake_after_io = if can_use_other_threads(driver_runtime) {
        wake_after_any_check
    } else {
        wake_after_own_check
    };
    Cooperation { has_budget: coop::has_budget_remaining, wake_after_io }
}

/// Returns whether the current runtime has several worker threads, and is known to have timers
/// enabled.
fn can_use_other_threads(driver_runtime: Option<&TokioHandle>) -> bool {
    let Ok(current) = TokioHandle::try_current() else { return false };
    // Tokio has no way to ask whether a runtime has timers enabled, and creating a timer panics if
    // it does not. We know that the driver's runtime has timers. If the user has spawned the driver
    // manually, all our timers use the current runtime anyway.
    let has_timers = driver_runtime.is_none_or(|runtime| runtime.id() == current.id());
    has_timers && current.metrics().num_workers() > 1
}

/// Wakes the task after this thread's next check.
fn wake_after_own_check(cx: &mut Context<'_>) {
    // The first poll of `yield_now` hands the waker to the scheduler, which wakes it after the next
    // check.
    _ = pin!(tokio::task::yield_now()).poll(cx);
}

/// Wakes the task after this thread's next check, or when another thread fires a short timer.
///
/// Other threads cannot steal a task that has yielded. Without the timer, the loop would have to
/// wait until the next task on its own thread has finished computing, even if the other threads are
/// idle. Waking the loop immediately is not an option either: if all threads were busy, none would
/// check the sockets in time for a lease renewal.
fn wake_after_any_check(cx: &mut Context<'_>) {
    let once = Arc::new(WakeOnce { waker: cx.waker().clone(), has_woken: AtomicBool::new(false) });
    wake_after_own_check(&mut Context::from_waker(&Waker::from(Arc::clone(&once))));
    // Outside Tokio's worker threads, as in `main`, a yield wakes the task at once.
    if once.has_woken.load(Ordering::Relaxed) {
        return;
    }
    // Tokio fires timers only when it polls its sockets and timers, so a wake-up from this timer
    // also comes after a check. Spawning has a useful side effect: it pushes this thread's next
    // task out of the LIFO slot, which makes Tokio wake an idle thread. That thread can then fire
    // the timer while this thread is busy.
    tokio::spawn(async move {
        tokio::time::sleep(SHORTEST_TIMER).await;
        once.wake();
    });
}

/// A waker that forwards only the first wake-up. A second wake-up could arrive during the task's
/// next wait, and end that wait before a check has happened.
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
