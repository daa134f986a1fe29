//! Finds futures that complete late.
//!
//! When a process has gone idle, an audit polls every watched future again. A future that is ready
//! then has missed its wake-up. The extra polls could hide other faults, so only some processes
//! have audits.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

#[derive(Default)]
pub(super) struct Watchdog {
    is_auditing: AtomicBool,
    watched: Mutex<Vec<Waker>>,
}

impl Watchdog {
    /// Wakes the watched futures, and lets `run` poll them.
    pub(super) fn audit(&self, run: impl FnOnce()) {
        let watched = std::mem::take(&mut *self.watched.lock().unwrap());
        watched.into_iter().for_each(Waker::wake);
        self.is_auditing.store(true, Ordering::Relaxed);
        run();
        self.is_auditing.store(false, Ordering::Relaxed);
    }

    /// Awaits `future`. Calls `on_late` if an audit finds it ready, or pending although it
    /// `is_due`.
    pub(super) async fn watch<F: Future>(
        &self,
        future: F,
        is_due: impl Fn() -> bool,
        on_late: impl Fn(),
    ) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let polled = future.as_mut().poll(cx);
            if self.is_auditing.load(Ordering::Relaxed) && (polled.is_ready() || is_due()) {
                on_late();
            }
            if polled.is_pending() {
                self.watched.lock().unwrap().push(cx.waker().clone());
            }
            polled
        })
        .await
    }
}
