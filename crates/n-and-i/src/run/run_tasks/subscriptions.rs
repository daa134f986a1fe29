//! The channels from the loader to the runners.
//!
//! A worker can lose a partition and regain it while a load is under way. The worker that owned it
//! in between may have seen a newer list, so applying that load's result could bring back a task
//! that was removed or changed. Each runner therefore has its own channel, and the loader picks the
//! channels before it loads. The old result then goes to the old runner's channel, which is closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};

use super::reloader::Reloader;
use super::roster::TaskList;

/// The result of a load for one partition.
pub(super) struct Delivery<K, V> {
    pub(super) result: Result<TaskList<K, V>, String>,
    pub(super) receipt: Receipt,
}

/// Tells the loader how far a delivery has come. A runner sends its partition's number to accept
/// the delivery. The load is applied when all clones of the receipt are dropped.
pub(super) type Receipt = UnboundedSender<i32>;
/// A runner's end of its channel. The runner drops it when its partition's lease ends.
pub(super) type Subscription<K, V> = UnboundedReceiver<Delivery<K, V>>;
/// The loader's ends of the channels, by partition.
pub(super) type Subscribers<K, V> = BTreeMap<i32, UnboundedSender<Delivery<K, V>>>;

/// The channels of all runners, shared between the runners and the loader.
pub(super) struct Subscriptions<K, V> {
    subscribers: Mutex<Subscribers<K, V>>,
    /// Asks the loader for the first load of a new runner.
    reloader: Reloader<K>,
}

impl<K, V> Subscriptions<K, V> {
    pub(super) fn new(reloader: Reloader<K>) -> Arc<Self> {
        Arc::new(Self { subscribers: Mutex::default(), reloader })
    }

    /// Subscribes to a partition's tasks, and requests their first load.
    pub(super) fn subscribe(&self, partition: i32) -> Subscription<K, V> {
        let (sender, subscription) = unbounded();
        self.lock().insert(partition, sender);
        self.reloader.announce(partition);
        subscription
    }

    /// Returns whether a runner listens for this partition's tasks.
    pub(super) fn contains(&self, partition: i32) -> bool {
        self.lock().get(&partition).is_some_and(|sender| !sender.is_closed())
    }

    /// Returns the channels of the runners that listen now, and forgets the others. The loader
    /// calls this before a load, and sends the result only to these channels.
    pub(super) fn current(&self) -> Subscribers<K, V> {
        let mut subscribers = self.lock();
        subscribers.retain(|_, sender| !sender.is_closed());
        subscribers.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Subscribers<K, V>> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
