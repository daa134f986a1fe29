//! Keeps cancelled requests from breaking the HTTP/2 connection that they share with others.
//!
//! Dropping a request resets its stream. hyper's server takes over 20 resets of streams that it has
//! not accepted yet for a rapid reset attack, and closes the connection. A short stall of the owner
//! is enough for that, if its callers time out meanwhile. So only a few young streams are reset at
//! once. The others stay open until they are answered, or are old enough to have been accepted.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::lanes::Lane;
use crate::mutex::lock;

/// The age at which a stream counts as accepted, and so the longest stall that is tolerated.
const PRESUMED_ACCEPTED: Duration = Duration::from_secs(2);
/// How many younger streams of a connection may be reset within that time.
const MAX_EARLY_RESETS: usize = 16;

/// When the latest young streams of one connection were reset, the oldest first.
#[derive(Default)]
pub(super) struct EarlyResets(Mutex<VecDeque<Instant>>);

impl EarlyResets {
    /// Records one more, or returns false if there is no room for it.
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

/// The future of a response head, which delays the reset of its stream if it is dropped too early.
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
