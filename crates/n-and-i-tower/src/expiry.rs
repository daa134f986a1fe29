//! Cancels a handler when its permit expires.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use n_and_i::Permit;

use crate::error::ForwardError;

/// Polls `handler` until it completes or `permit` expires.
pub(crate) async fn limit<F: Future>(
    permit: &Permit,
    mut handler: Pin<&mut F>,
) -> Result<F::Output, ForwardError> {
    let mut expired = pin!(permit.expired());
    poll_fn(|cx| {
        // Check the permit before each poll. After the process was frozen, another worker may own
        // the key already, and the handler can be woken before any timer has fired.
        if !permit.may_finish() {
            return Poll::Ready(Err(ForwardError::PermitExpired));
        }
        if let Poll::Ready(output) = handler.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        // Poll this last, so that a handler that never waits costs no timer and no allocation.
        expired.as_mut().poll(cx).map(|()| Err(ForwardError::PermitExpired))
    })
    .await
}
