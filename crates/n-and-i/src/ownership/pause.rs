//! The shared implementation of `pause` for `Lease`, `Partition` and `Task`. It sleeps until a
//! timer fires or the lease ends, and always yields at least once.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Completes when either future does, but never on its first poll.
///
/// This may be the only thing that the user's loop awaits. If it did not yield, such a loop could
/// not be cancelled, and would block the other work and the lease renewals on its thread.
///
/// This is not an `async fn`, because that would produce a larger future, and every idle task
/// stores one.
pub(super) fn pause(
    mut ended: Pin<&mut impl Future>,
    mut sleep: Pin<&mut impl Future>,
) -> impl Future<Output = ()> {
    let mut is_over = false;
    let mut has_yielded = false;
    poll_fn(move |cx| {
        // Most pauses end by their timer, and then need no check of the lease.
        is_over =
            is_over || sleep.as_mut().poll(cx).is_ready() || ended.as_mut().poll(cx).is_ready();
        if is_over {
            if has_yielded {
                return Poll::Ready(());
            }
            // The pause was over on its first poll, so nothing else will wake the task.
            cx.waker().wake_by_ref();
        }
        has_yielded = true;
        Poll::Pending
    })
}
