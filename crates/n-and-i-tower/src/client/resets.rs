//! Keeps cancelled requests from breaking the HTTP/2 connection that they share with others.
//!
//! Dropping a request resets its stream. If more than 20 streams are reset before hyper's server
//! has accepted them, the server suspects a rapid reset attack, and closes the connection. A short
//! stall of the owner is enough to cause that, if its callers time out during the stall.
//!
//! So only a few recently opened streams are reset immediately. The others stay open until they are
//! answered, or until they are old enough that the server has presumably accepted them.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::lanes::Lane;
use crate::mutex::lock;

/// The age at which the server is presumed to have accepted a stream. This is therefore also the
/// longest stall of the server that this module protects against.
const PRESUMED_ACCEPTED: Duration = Duration::from_secs(2);
/// How many streams that are younger than [`PRESUMED_ACCEPTED`] may be reset on one connection,
/// within any period of that length.
const MAX_EARLY_RESETS: usize = 16;

/// The times of one connection's recent early resets, oldest first. A reset is early if the server
/// may not have accepted the stream yet.
#[derive(Default)]
pub(super) struct EarlyResets(Mutex<VecDeque<Instant>>);

impl EarlyResets {
    /// Records an early reset, or returns false if the limit has been reached.
    fn admit(&self, now: Instant) -> bool {
        let mut resets = lock(&self.0);
        resets.retain(|&reset_at| now < reset_at + PRESUMED_ACCEPTED);
        let has_room = resets.len() < MAX_EARLY_RESETS;
        if has_room {
            resets.push_back(now);
        }
        has_room
    }
}

/// Wraps the future of a response head. If it is dropped soon after the request was sent, and the
/// connection has had too many early resets, it delays the reset of its stream.
pub(super) struct PacedReset<F: Future + Send + 'static> {
    /// `None` once it has completed.
    response: Option<Pin<Box<F>>>,
    lane: Arc<Lane>,
    sent_at: Instant,
}

impl<F: Future + Send + 'static> PacedReset<F> {
    pub(super) fn new(response: F, lane: Arc<Lane>) -> Self {
        Self { response: Some(Box::pin(response)), lane, sent_at: Instant::now() }
    }
}

impl<F: Future + Send + 'static> Future for PacedReset<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Some(response) = &mut self.response else { return Poll::Pending };
        let output = ready!(response.as_mut().poll(cx));
        self.response = None;
        Poll::Ready(output)
    }
}

impl<F: Future + Send + 'static> Drop for PacedReset<F> {
    fn drop(&mut self) {
        let Some(response) = self.response.take() else { return };
        let now = Instant::now();
        let accepted_at = self.sent_at + PRESUMED_ACCEPTED;
        if now >= accepted_at || self.lane.capacity.early_resets.admit(now) {
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };
        let lane = Arc::clone(&self.lane);
        runtime.spawn(async move {
            timeout_at(accepted_at, response).await.ok();
            drop(lane);
        });
    }
}
