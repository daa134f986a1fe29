//! The partition tasks of `run_each`, each of which runs the user's work on one partition. They are
//! indexed, so that ending one task needs no scan of the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use n_and_i_core::partitions::worker::Hold;

use super::shared::SharedLife;

/// The tasks by partition number. When a task's partition is revoked, the task gets a hold.
#[derive(Default)]
pub(crate) struct Running {
    lives: BTreeMap<i32, Arc<SharedLife>>,
    /// The partitions whose work is running, each with its hold once it is revoked. The other tasks
    /// in `lives` only wait to restart their work.
    working: BTreeMap<i32, Option<Hold>>,
    /// How many tasks have begun.
    generation: i64,
}

impl Running {
    /// Returns the number for a new task, which is greater than that of every earlier task.
    ///
    /// Users read this number as `Partition::generation`, and store it next to the fencing token,
    /// which is why it has the same type. A task that restarts under the same lease keeps its
    /// token. So a storage needs this number to reject late writes from the previous task.
    pub(crate) const fn next_generation(&mut self) -> i64 {
        self.generation += 1;
        self.generation
    }

    /// Registers a task. `is_working` is false if it only waits to restart, and so needs no hold.
    pub(crate) fn insert(&mut self, life: Arc<SharedLife>, is_working: bool) {
        if is_working {
            self.working.insert(life.number, None);
        }
        self.lives.insert(life.number, life);
    }

    /// Unregisters the task of a partition. Returns its hold, if it has one, which the caller must
    /// end.
    pub(crate) fn remove(&mut self, number: i32) -> Option<Hold> {
        self.lives.remove(&number);
        self.working.remove(&number)?
    }

    /// Stores the hold on a revoked partition until the partition's work ends.
    ///
    /// Returns a hold that is no longer needed, which the caller must end. That is `hold` itself if
    /// no work is running, and otherwise the hold from an earlier revocation, if there was one.
    pub(crate) fn keep(&mut self, hold: Hold) -> Option<Hold> {
        match self.working.get_mut(&hold.partition().into()) {
            Some(kept) => kept.replace(hold),
            None => Some(hold),
        }
    }

    pub(crate) fn life(&self, number: i32) -> Option<Arc<SharedLife>> {
        self.lives.get(&number).cloned()
    }

    pub(crate) fn lives(&self) -> Vec<Arc<SharedLife>> {
        self.lives.values().cloned().collect()
    }

    /// Returns whether the work of any task is running, rather than waiting for a restart.
    pub(crate) fn is_working(&self) -> bool {
        !self.working.is_empty()
    }
}
