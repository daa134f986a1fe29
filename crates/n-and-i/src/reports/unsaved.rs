//! The record of the partitions whose state in a `Shards` cannot be saved at present.
//!
//! Moving such a partition to another worker would lose the unsaved state. So at each renewal the
//! worker *pins* these partitions, which keeps a rebalance from revoking them.
//!
//! A partition is pinned as soon as one save has failed. It is also pinned while a save hangs,
//! because a rebalance could otherwise revoke it before that save times out.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use n_and_i_core::Instant;
use n_and_i_core::partitions::PartitionSet;
use slab::Slab;

use crate::mutex;

/// The saves of one worker that have not succeeded yet.
#[derive(Clone, Default)]
pub(crate) struct Unsaved(Arc<Mutex<Slab<SaveRecord>>>);

struct SaveRecord {
    partition: i32,
    /// The time from which the partition is pinned. At first, this is when the save will count as
    /// hanging. A failed attempt moves it into the past. Readers compare it with the current time,
    /// so that a save needs no timer.
    pinned_from: Instant,
}

impl Unsaved {
    /// Records that a save begins. `interval` is the group's interval. Keep the returned
    /// `PendingSave` across retries, and drop it once an attempt has succeeded.
    pub(crate) fn begin_save(
        &self,
        partition: i32,
        now: Instant,
        interval: Duration,
    ) -> PendingSave {
        // A save counts as hanging after half an interval. A worker renews about four times per
        // interval, so at least one renewal finds the partition unpinned after each save begins.
        // Saves that are slow but succeed therefore cannot keep a partition from moving for ever.
        let pinned_from = now.saturating_add(interval / 2);
        let index = self.lock().insert(SaveRecord { partition, pinned_from });
        PendingSave { unsaved: self.clone(), index }
    }

    /// Returns the partitions whose latest save has failed, or hangs.
    pub(crate) fn pinned(&self, now: Instant) -> PartitionSet {
        let records = self.lock();
        let due = records.iter().filter(|(_, record)| now >= record.pinned_from);
        due.filter_map(|(_, record)| u16::try_from(record.partition).ok()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Slab<SaveRecord>> {
        mutex::lock(&self.0)
    }
}

/// A save that has not succeeded yet. Dropping it lets the partition move.
pub(crate) struct PendingSave {
    unsaved: Unsaved,
    index: usize,
}

impl PendingSave {
    /// Pins the partition at once, because an attempt has failed.
    pub(crate) fn fail(&self) {
        self.unsaved.lock()[self.index].pinned_from = Instant::ORIGIN;
    }
}

impl Drop for PendingSave {
    fn drop(&mut self) {
        self.unsaved.lock().remove(self.index);
    }
}
