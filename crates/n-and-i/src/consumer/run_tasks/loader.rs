//! Calls the user's loader, and divides the result among the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use futures_channel::mpsc;
use futures_util::future::{Either, select};
use futures_util::{FutureExt, StreamExt};

use super::reloader::{ReloadError, Request};
use super::roster::List;
use super::schedule::Schedule;
use super::source::TaskSource;
use super::subscriptions::{Delivery, Subscribers, Subscriptions};
use crate::consumer::outcome::describe_panic;
use crate::log_target::TARGET;
use crate::mailbox::Mailbox;
use crate::runtime::yield_now;
use crate::telemetry::metrics;

/// How many keys are hashed between two yields.
const KEYS_PER_POLL: usize = 1_024;

type Lists<K, V> = BTreeMap<i32, List<K, V>>;

pub(super) struct Loader<K, V> {
    source: TaskSource<K, V>,
    mailbox: Arc<Mailbox>,
    subscriptions: Arc<Subscriptions<K, V>>,
    partition_count: i32,
    has_logged_foreign_key: bool,
}

impl<K: Ord + Clone + Debug, V: PartialEq> Loader<K, V> {
    pub(super) fn new(
        source: TaskSource<K, V>,
        mailbox: Arc<Mailbox>,
    ) -> (Self, Arc<Subscriptions<K, V>>) {
        let count = || mailbox.group.partitions().unwrap_or(1);
        let partition_count = *source.reloader.partition_count.get_or_init(count);
        let shared = Subscriptions::new(source.reloader());
        let subscriptions = Arc::clone(&shared);
        (
            Self { source, mailbox, subscriptions, partition_count, has_logged_foreign_key: false },
            shared,
        )
    }

    pub(super) async fn run(mut self) -> Infallible {
        let time = self.mailbox.time.clone();
        let mut schedule = Schedule::new(time.now(), self.source.period);
        loop {
            let requests = self.next_requests(&schedule).await;
            let mut subscribers = self.subscriptions.current();
            let owned = subscribers.len();
            let wanted: Option<BTreeSet<_>> =
                requests.iter().map(|request| request.partition).collect();
            if let Some(wanted) = wanted.filter(|_| time.now() < schedule.due()) {
                subscribers.retain(|partition, _| wanted.contains(partition));
            }
            let lists = self.load(subscribers.keys().copied().collect()).await;
            schedule.handle_load(time.now(), subscribers.len() == owned, lists.is_err());
            let error = lists.as_ref().err().cloned().map(|error| ReloadError::Failed { error });
            let accepted: BTreeSet<_> = self.deliver(subscribers, lists).collect().await;
            for Request { partition, reply } in requests {
                let Some(reply) = reply else { continue };
                let is_owned = partition.is_none_or(|partition| accepted.contains(&partition));
                let error = if is_owned { error.clone() } else { Some(ReloadError::NotOwned) };
                reply.send(error.map_or(Ok(()), Err)).ok();
            }
        }
    }

    /// Waits for requests, or until the periodic load is due.
    async fn next_requests(&mut self, schedule: &Schedule) -> Vec<Request> {
        yield_now().await;
        let due = pin!(self.mailbox.time.clone().sleep_until(schedule.due()));
        let first = match select(self.source.requests.next(), due).await {
            Either::Left((request, _)) => request,
            Either::Right(_) => None,
        };
        // `run_each` starts a large grant over several polls. Let it finish, so that one load covers the grant.
        for partition in self.mailbox.partitions() {
            if !self.subscriptions.contains(partition) {
                yield_now().await;
            }
        }
        let others = std::iter::from_fn(|| self.source.requests.try_recv().ok());
        first.into_iter().chain(others).collect()
    }

    /// Loads the partitions, and logs a failure or a panic.
    async fn load(&mut self, partitions: Vec<i32>) -> Result<Lists<K, V>, String> {
        if partitions.is_empty() {
            return Ok(Lists::new());
        }
        let caught = AssertUnwindSafe(self.call_source(partitions)).catch_unwind().await;
        caught.unwrap_or_else(|panic| Err(describe_panic(&*panic))).inspect_err(|error| {
            metrics::work_failed(&self.mailbox.group);
            let group = self.mailbox.group.name();
            tracing::warn!(target: TARGET, group, error, "loading tasks failed");
        })
    }

    async fn call_source(&mut self, partitions: Vec<i32>) -> Result<Lists<K, V>, String> {
        let lists = partitions.iter().map(|&partition| (partition, List::new())).collect();
        let (time, timeout) = (&self.mailbox.time, self.source.timeout);
        let late = pin!(time.clone().sleep_until(time.now().saturating_add(timeout)));
        let tasks = match select((self.source.load)(partitions), late).await {
            Either::Left((tasks, _)) => tasks?,
            Either::Right(_) => return Err(format!("timed out after {timeout:?}")),
        };
        Ok(self.divide(tasks, lists).await)
    }

    /// Adds each task to its partition's list, and logs an example of the tasks that have no list.
    async fn divide(&mut self, tasks: Vec<(K, V)>, mut lists: Lists<K, V>) -> Lists<K, V> {
        let (group, mut invalid) = (self.mailbox.group.name(), None);
        for (index, (key, value)) in tasks.into_iter().enumerate() {
            let partition = (self.source.reloader.partition_of)(&key, self.partition_count);
            if let Some(list) = lists.get_mut(&partition) {
                list.insert(key, value);
            } else if !(0..self.partition_count).contains(&partition) {
                invalid.get_or_insert((key, partition));
            } else if !std::mem::replace(&mut self.has_logged_foreign_key, true) {
                tracing::info!(target: TARGET, group, partition, ?key, "tasks of other partitions are ignored");
            }
            if (index + 1) % KEYS_PER_POLL == 0 {
                yield_now().await;
            }
        }
        if let Some((key, partition)) = invalid {
            tracing::warn!(target: TARGET, group, partition, ?key, "task key has no partition");
        }
        lists
    }

    /// Sends each runner its result. Returns the partitions that accept it, as a stream that ends once it is applied.
    fn deliver(
        &self,
        subscribers: Subscribers<K, V>,
        mut lists: Result<Lists<K, V>, String>,
    ) -> mpsc::UnboundedReceiver<i32> {
        let (group, (receipt, accepted)) = (self.mailbox.group.name(), mpsc::unbounded());
        for (partition, subscriber) in subscribers {
            let list = lists.as_mut().ok().and_then(|lists| lists.remove(&partition));
            let error = lists.as_ref().err().map(|error| format!("loading tasks failed: {error}"));
            if let Some(key) = list.as_ref().and_then(List::duplicate) {
                tracing::warn!(target: TARGET, group, partition, ?key, "duplicate task key");
            }
            subscriber.unbounded_send(Delivery { list, error, receipt: receipt.clone() }).ok();
        }
        accepted
    }
}
