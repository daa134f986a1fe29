//! Prevents a batch's wake-up from being lost when a caller leaves the batch.
//!
//! All callers poll one `Shared` future. Suppose that this future is woken while one caller is
//! polling it. Callers on other threads then find it busy and go back to sleep, relying on the
//! first caller to poll it again. If that caller has received its response or is cancelled, it
//! never polls again, and the batch would stall. So when a caller leaves, it wakes the others if
//! the batch has been woken since its latest poll began.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Wake, Waker};

/// The waker of a batch, which remembers each wake-up and passes it on to the callers.
#[derive(Default)]
pub(super) struct Relay {
    /// The waker of the `Shared` future. It wakes all callers, and never changes.
    callers: OnceLock<Waker>,
    /// Whether the batch was woken since its latest poll began.
    needs_poll: AtomicBool,
}

impl Relay {
    /// Runs `batch` with this relay as its waker.
    pub(super) async fn watch(self: Arc<Self>, batch: impl Future<Output = ()>) {
        let mut batch = pin!(batch);
        let waker = Waker::from(Arc::clone(&self));
        poll_fn(|cx| {
            self.callers.get_or_init(|| cx.waker().clone());
            self.needs_poll.store(false, Ordering::SeqCst);
            batch.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await;
    }

    pub(super) fn caller(self: &Arc<Self>) -> Caller {
        Caller(Arc::clone(self))
    }

    fn wake_callers(&self) {
        if let Some(callers) = self.callers.get() {
            callers.wake_by_ref();
        }
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.needs_poll.store(true, Ordering::SeqCst);
        self.wake_callers();
    }
}

/// A guard that a caller drops when it leaves the batch.
pub(super) struct Caller(Arc<Relay>);

impl Drop for Caller {
    fn drop(&mut self) {
        if self.0.needs_poll.load(Ordering::SeqCst) {
            self.0.wake_callers();
        }
    }
}
