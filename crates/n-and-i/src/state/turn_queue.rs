//! Lets partitions take turns at their background work, in order of arrival.
//!
//! No library's lock fits. The semaphore of `async_lock` and the mutex of `futures_util` let later
//! callers overtake earlier ones, so a partition could wait for ever. The mutex of `async_lock`
//! reads the real clock, and Tokio's would make the driver depend on a runtime.

use std::collections::BTreeMap;
use std::sync::Mutex;

use futures_channel::oneshot;

use crate::mutex::lock;

/// The partition whose turn it is, and those that wait for theirs.
#[derive(Default)]
pub(super) struct TurnQueue {
    /// The places, numbered in order of arrival. Each waits for its sender to be dropped, so the
    /// first place has none.
    places: Mutex<BTreeMap<u64, Option<oneshot::Sender<()>>>>,
}

/// A place in the queue. Dropping it leaves the queue.
pub(super) struct Place<'a> {
    queue: &'a TurnQueue,
    number: u64,
}

impl TurnQueue {
    /// Joins the queue, and completes when all earlier places have been dropped. Cancel safe.
    pub(super) async fn turn(&self) -> Place<'_> {
        let (sender, is_first) = oneshot::channel();
        let place = {
            let mut places = lock(&self.places);
            let Some((&last, _)) = places.last_key_value() else {
                places.insert(0, None);
                return Place { queue: self, number: 0 };
            };
            places.insert(last + 1, Some(sender));
            Place { queue: self, number: last + 1 }
        };
        _ = is_first.await;
        place
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut places = lock(&self.queue.places);
        let own = places.remove(&self.number);
        let next = places.values_mut().next().and_then(Option::take);
        // Dropping a sender wakes a task, so release the lock first.
        drop(places);
        drop((own, next));
    }
}
