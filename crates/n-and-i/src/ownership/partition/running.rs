//! The partition tasks of `run_each`, indexed so that ending one task needs no scan of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use n_and_i_core::partitions::PartitionSet;

use super::shared::SharedLife;

#[derive(Default)]
pub(crate) struct Running {
    lives: BTreeMap<i32, Arc<SharedLife>>,
    /// The partitions whose work is running. The others are in backoff.
    working: BTreeSet<i32>,
    /// The revoked partitions at the latest `take_drained`, and those of them whose work has ended since.
    revoked: PartitionSet,
    ended: Vec<u16>,
}

impl Running {
    pub(crate) fn insert(&mut self, life: Arc<SharedLife>, is_working: bool) {
        self.working.extend(is_working.then_some(life.number));
        self.lives.insert(life.number, life);
    }

    pub(crate) fn remove(&mut self, number: i32) {
        self.lives.remove(&number);
        self.working.remove(&number);
        self.ended
            .extend(u16::try_from(number).ok().filter(|&number| self.revoked.contains(number)));
    }

    pub(crate) fn life(&self, number: i32) -> Option<Arc<SharedLife>> {
        self.lives.get(&number).cloned()
    }

    pub(crate) fn lives(&self) -> Vec<Arc<SharedLife>> {
        self.lives.values().cloned().collect()
    }

    pub(crate) fn is_working(&self) -> bool {
        !self.working.is_empty()
    }

    /// Returns the `revoked` partitions on which no work runs. The caller must release them.
    pub(crate) fn take_drained(&mut self, revoked: &PartitionSet) -> PartitionSet {
        let new = revoked.difference(&self.revoked);
        let candidates = new.iter().chain(self.ended.drain(..));
        let drained = candidates
            .filter(|&number| revoked.contains(number) && !self.working.contains(&number.into()))
            .collect();
        self.revoked = revoked.difference(&drained);
        drained
    }
}
