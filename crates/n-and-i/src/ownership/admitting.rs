//! Counts, for each partition task, the `KeyedState`s whose admitted requests are still running.
//!
//! A partition task can serve several `KeyedState`s. A request is admitted by one of them, but its
//! handler may update the others too. So after a revocation, every state must keep accepting calls
//! until the requests of all states have ended.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use event_listener::Event;

use crate::mutex;

/// How many states still have running requests, for each partition task of one worker. The key is
/// the task's [generation](super::Partition::generation).
#[derive(Default)]
pub(crate) struct Admitting {
    counts: Mutex<BTreeMap<i64, usize>>,
    /// Notified when a count has fallen to zero.
    emptied: Event,
}

/// Counts one state until it is dropped.
struct Counted<'a> {
    admitting: &'a Admitting,
    generation: i64,
}

impl Admitting {
    /// Awaits `requests`, which completes when one state's admitted requests have all ended. Then
    /// waits until the requests of the task's other states have ended too.
    pub(crate) async fn until_all_have_ended<E>(
        &self,
        generation: i64,
        requests: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        *self.lock().entry(generation).or_default() += 1;
        let counted = Counted { admitting: self, generation };
        requests.await?;
        drop(counted);
        loop {
            // Listen before looking, so that no change is missed.
            let emptied = self.emptied.listen();
            if !self.lock().contains_key(&generation) {
                return Ok(());
            }
            emptied.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i64, usize>> {
        mutex::lock(&self.counts)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let mut counts = self.admitting.lock();
        let Some(count) = counts.get_mut(&self.generation) else { return };
        *count -= 1;
        if *count == 0 {
            counts.remove(&self.generation);
            drop(counts);
            self.admitting.emptied.notify(usize::MAX);
        }
    }
}
