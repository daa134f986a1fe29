//! The channels from the loader to the runners.
//!
//! Each tenure of a partition has its own channel, and the loader picks the channels before it loads. So a load that
//! began before the worker lost a partition is never applied after the worker has regained it.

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

/// A runner sends its partition's number to accept a list. The load is applied when all clones are dropped.
pub(super) type Receipt = UnboundedSender<i32>;
pub(super) type Subscription<K, V> = UnboundedReceiver<Delivery<K, V>>;
pub(super) type Subscribers<K, V> = BTreeMap<i32, UnboundedSender<Delivery<K, V>>>;

pub(super) struct Subscriptions<K, V> {
    subscribers: Mutex<Subscribers<K, V>>,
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

    pub(super) fn contains(&self, partition: i32) -> bool {
        self.lock().get(&partition).is_some_and(|sender| !sender.is_closed())
    }

    pub(super) fn current(&self) -> Subscribers<K, V> {
        let mut subscribers = self.lock();
        subscribers.retain(|_, sender| !sender.is_closed());
        subscribers.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Subscribers<K, V>> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
