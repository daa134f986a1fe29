//! A group of workers on Tokio that keeps a record of what each owned.

use std::ops::Deref;

use n_and_i::{Change, Config, Lease, Pairs, Reason, Registry};
use tokio::task::{AbortHandle, JoinSet};

use crate::ledger::Sharing;
use crate::members::Members;
use crate::wait::eventually_async;

/// [`Members`] for async tests on Tokio, whose waits do not block. Dropping the group drops its
/// workers.
#[derive(Debug)]
pub struct Group<S: Sharing = Pairs> {
    members: Members<S>,
    running: JoinSet<()>,
    /// The consumers' tasks, indexed by worker number.
    consumers: Vec<AbortHandle>,
}

impl Group {
    /// Creates an empty group that shares by pairs.
    #[expect(clippy::new_without_default, reason = "a group is made to be joined, not filled in")]
    pub fn new() -> Self {
        Self { members: Members::new(), running: JoinSet::new(), consumers: Vec::new() }
    }
}

impl<S: Sharing> Group<S> {
    /// Creates an empty group that shares as `config` says.
    pub fn of(config: &Config<S>) -> Self {
        Self { members: Members::of(config), running: JoinSet::new(), consumers: Vec::new() }
    }

    /// Starts a worker, and returns its number.
    pub fn join<R: Registry<S>>(&mut self, registry: R, config: &Config<S>) -> usize {
        let peers = n_and_i_tokio::discover(registry, config.clone()).expect("a Tokio runtime");
        let (worker, consumer) = self.members.join(peers);
        self.consumers.push(self.running.spawn(consumer));
        worker
    }

    /// Stops the worker gracefully. Returns all changes that its consumer saw, up to the end of the
    /// stream.
    pub async fn leave(&mut self, worker: usize) -> Vec<Change<S>> {
        self.members.lose(worker).stop();
        self.ends(worker).await;
        self.seen(worker)
    }

    /// Drops the worker without a graceful shutdown.
    pub async fn crash(&mut self, worker: usize) {
        self.members.lose(worker);
        // Aborting the consumer drops its `Peers`, which ends the worker.
        self.consumers[worker].abort();
        self.ends(worker).await;
    }

    async fn ends(&self, worker: usize) {
        eventually_async("the consumer ends", || self.is_gone(worker).then_some(())).await;
    }

    /// As [`Members::settled`].
    pub async fn settled(&self) -> Vec<Lease<S>> {
        eventually_async("the group settles", || self.everything()).await
    }

    /// Waits until the worker owns something with a greater token.
    pub async fn owns_after(&self, worker: usize, token: i64) -> Lease<S> {
        let later = || self.lease(worker).filter(|lease| lease.token() > token);
        eventually_async("the worker owns again", later).await
    }

    /// As [`Members::idle`].
    pub async fn idle(&self, worker: usize) -> Reason {
        eventually_async("the worker is idle", || self.seen(worker).pop()?.reason()).await
    }
}

impl<S: Sharing> Deref for Group<S> {
    type Target = Members<S>;

    fn deref(&self) -> &Members<S> {
        &self.members
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use n_and_i::MemoryRegistry;

    use super::*;

    /// After a stall, the first violation may be one of tokens, so expect only its description.
    #[tokio::test]
    #[should_panic(expected = "with [0] of 1, token")]
    async fn a_test_group_panics_on_two_owners_even_without_an_explicit_check() {
        let config = Config::new("split", Duration::from_millis(200)).unwrap();
        let mut group = Group::new();
        let workers = [(); 2].map(|()| group.join(MemoryRegistry::new(), &config));
        let both_own = || workers.iter().all(|&worker| group.lease(worker).is_some()).then_some(());
        eventually_async("both own everything", both_own).await;
    }
}
