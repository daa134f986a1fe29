//! Follows the stored values of one key.
//!
//! A watcher keeps its key in memory through a `Visit`. It reads the key's slot in the worker's
//! table of keys, and listens there for the next load or save.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use event_listener::EventListener;
use futures_core::{FusedStream, Stream};
use futures_util::FutureExt;

use super::storage::Storage;
use super::visit::Visit;

/// A stream of a key's stored values, from [`KeyedState::watch`](super::KeyedState::watch).
///
/// The stream starts with the current value. A slow reader skips to the newest value. The same
/// value may be yielded more than once, because the key is loaded again after a failed save.
///
/// The stream ends when the key's partition is revoked or its lease expires. To keep following the
/// key, watch it again on the new owner.
///
/// A `Watch` keeps its key in memory, but does not delay the partition's move to another worker.
#[must_use = "a stream does nothing unless it is polled"]
pub struct Watch<S: Storage> {
    /// The value from when the watch began, until it is yielded.
    first: Option<Arc<S::Value>>,
    /// `None` once the stream has ended, so that the key can be unloaded.
    following: Option<Box<Following<S>>>,
}

/// The state that a stream needs in order to wait for the next value, until the stream ends.
struct Following<S: Storage> {
    visit: Visit<S>,
    /// Identifies the value that was yielded last, without keeping it alive.
    seen: Weak<S::Value>,
    /// Completes at the key's next load or save. Present while the stream waits for that.
    changed: Option<EventListener>,
    /// Completes when the partition is revoked or its lease expires.
    revoked: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl<S: Storage> Watch<S> {
    pub(super) fn new(visit: Visit<S>, first: Arc<S::Value>) -> Self {
        let revoked = Box::pin(visit.tenure.partition.ended());
        let following = Following { visit, seen: Arc::downgrade(&first), changed: None, revoked };
        Self { first: Some(first), following: Some(Box::new(following)) }
    }
}

impl<S: Storage> Following<S> {
    /// Waits until a value is loaded or stored that was not yielded yet, and returns the newest.
    /// Returns `None` when this worker no longer serves the key.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Arc<S::Value>>> {
        if self.revoked.poll_unpin(cx).is_ready() {
            return Poll::Ready(None);
        }
        loop {
            if let Some(changed) = &mut self.changed {
                ready!(changed.poll_unpin(cx));
                self.changed = None;
            }
            // Check the value and start listening under the table's lock, so that a value cannot be
            // stored between the two steps and be missed.
            let value_or_listener = self.visit.with_slot(|slot| match slot.entry.stored() {
                Some(value) if Arc::as_ptr(value) != self.seen.as_ptr() => Ok(Arc::clone(value)),
                _ => Err(slot.changed.get_or_insert_default().listen()),
            });
            match value_or_listener {
                Some(Err(changed)) => self.changed = Some(changed),
                Some(Ok(value)) if self.visit.check_lease().is_ok() => {
                    self.seen = Arc::downgrade(&value);
                    return Poll::Ready(Some(value));
                }
                _ => return Poll::Ready(None),
            }
        }
    }
}

impl<S: Storage> Stream for Watch<S> {
    type Item = Arc<S::Value>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(first));
        }
        let Some(following) = &mut self.following else { return Poll::Ready(None) };
        let next = ready!(following.poll_next(cx));
        if next.is_none() {
            self.following = None;
        }
        Poll::Ready(next)
    }
}

impl<S: Storage> FusedStream for Watch<S> {
    fn is_terminated(&self) -> bool {
        self.following.is_none()
    }
}

impl<S: Storage> fmt::Debug for Watch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("has_ended", &self.is_terminated()).finish_non_exhaustive()
    }
}
