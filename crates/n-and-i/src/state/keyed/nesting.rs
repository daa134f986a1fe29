//! Notices when a call of the storage waits for another key of its own `KeyedState`.
//!
//! While such an *outer* call waits, it must give up its place under the call limit. Otherwise
//! outer calls could take all places, while the inner calls that they are waiting for stay in the
//! queue.
//!
//! The user's code lies between the outer and the inner call, so the inner call cannot notify the
//! outer one directly. Instead, it sets a thread-local variable, which the outer call reads at the
//! end of the same poll.

use std::cell::Cell;
use std::future::poll_fn;
use std::ptr;
use std::task::Poll;

use futures_util::FutureExt;

use super::storage::Storage;
use super::table::KeyTable;

thread_local! {
    /// The address of the table in which a caller on this thread last had to wait.
    static WAITING_IN: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Waits for an answer about a key of `table`. While it waits, it sets `WAITING_IN`, so that an
/// outer storage call can detect the wait.
pub(super) async fn wait<S: Storage, F: Future + Unpin>(
    table: &KeyTable<S>,
    mut answer: F,
) -> F::Output {
    poll_fn(|cx| {
        let polled = answer.poll_unpin(cx);
        if polled.is_pending() {
            WAITING_IN.set(Some(ptr::from_ref(table).addr()));
        }
        polled
    })
    .await
}

/// Runs `call` to completion, and returns its output together with `place`, its place under the
/// call limit.
///
/// If the call has to [`wait`] for a key of `table`, drops `place` instead, and returns `None` once
/// the call is woken. The caller must then get a new place before it polls the call again.
pub(super) async fn run_in_place<S: Storage, F: Future + Unpin, Place>(
    table: &KeyTable<S>,
    mut call: F,
    place: Place,
) -> Option<(F::Output, Place)> {
    let mut place = Some(place);
    poll_fn(|cx| {
        let Some(held) = place.take() else { return Poll::Ready(None) };
        WAITING_IN.set(None);
        if let Poll::Ready(output) = call.poll_unpin(cx) {
            return Poll::Ready(Some((output, held)));
        }
        if WAITING_IN.get() != Some(ptr::from_ref(table).addr()) {
            place = Some(held);
        }
        Poll::Pending
    })
    .await
}
