//! Decides whether a partition counts as failing, given the failures of its work and its tasks.
//!
//! Load balancing moves a failing partition to another worker, but a move interrupts all of its
//! tasks. So a partition counts as failing only if its work fails as a whole, or most of its tasks
//! do.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::partitions::placement::{Failing, Streak};
use crate::time::Instant;

/// Work that has failed, for [`Worker::set_failed_work`](super::Worker::set_failed_work).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailedWork {
    /// The partition of the work.
    pub partition: u16,
    /// The name of the task, or `None` if the failure concerns the whole partition.
    pub task: Option<String>,
    /// The consecutive failures.
    pub streak: Streak,
    /// The latest error.
    pub error: String,
    /// What the failure means for the work.
    pub impact: Impact,
}

/// How a failure affects the work. This determines whether moving the partition to another worker
/// could help.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Impact {
    /// The work has stopped, and may succeed on another worker.
    #[default]
    Stopped,
    /// The work keeps running despite the failure, and might fail to start on another worker. So
    /// this failure does not move the partition.
    KeepsRunning,
    /// The work has failed because of its input. Any other worker would get the same input, so this
    /// failure does not move the partition.
    BadInput,
}

impl FailedWork {
    /// Creates a failure that concerns a whole partition, with [`Impact::Stopped`].
    pub fn new(partition: u16, streak: Streak, error: String) -> Self {
        Self { partition, task: None, streak, error, impact: Impact::Stopped }
    }

    /// Returns whether the work is running in spite of its failures. Either the work never stopped,
    /// or it was restarted and has run for more than twice as long as its last failed run.
    fn is_running(&self, now: Instant) -> bool {
        self.impact == Impact::KeepsRunning || self.streak.is_running(now)
    }
}

/// Summarises the failures of one partition, or returns `None` if there are none. The count and the
/// error are taken from the longest streak. But a persistent failure of the whole partition, such as
/// that of its loads, comes before any task's, because some tasks may have been failing for days.
///
/// The partition is not moved if the result has one of these flags:
///
/// - `is_partial`: too little of the partition fails for a move to help.
/// - `is_running`: a move would interrupt work that is running.
pub(super) fn summarize(
    now: Instant,
    failures: &[&FailedWork],
    task_count: Option<usize>,
) -> Option<Failing> {
    let worst = failures.iter().max_by_key(|work| {
        let count = work.streak.count(now);
        (work.task.is_none() && count >= Failing::PERSISTENT, count)
    })?;
    let error = match &worst.task {
        Some(task) => &format!("task {task}: {}", worst.error),
        None => &worst.error,
    };
    let mut failing = Failing::new(worst.partition, worst.streak.count(now), error);
    failing.is_of_task = worst.task.is_some();

    // Decide which failures count towards moving the partition. Failures caused by bad input do
    // not, because they would occur on any worker. Other work counts once it has failed three times
    // in a row (`PERSISTENT`). If no streak is that long, only the longest streaks count. Without
    // this threshold, one persistent failure and occasional errors of other tasks could add up to a
    // majority of the tasks.
    let threshold = failing.count.min(Failing::PERSISTENT);
    let mut counted: Vec<_> = failures.to_vec();
    counted.retain(|work| work.impact != Impact::BadInput && work.streak.count(now) >= threshold);
    failing.is_partial = !affect_whole_partition(&counted, task_count);
    // A streak's onset is the time from its first failure to its third. After a move, load
    // balancing must watch the work for longer than that to learn whether it also fails on the new
    // worker. So use the longest onset.
    failing.onset = counted.iter().map(|work| work.streak.onset()).max().unwrap_or_default();

    // Some of the failed work may be running again, and a move would interrupt it. So the partition
    // counts as running unless the work that is still stopped is enough, by itself, to affect the
    // whole partition.
    counted.retain(|work| !work.is_running(now));
    failing.is_running = !failing.is_partial && !affect_whole_partition(&counted, task_count);
    Some(failing)
}

/// Returns whether the partition's work fails as a whole, or more than half of its tasks do.
fn affect_whole_partition(failures: &[&FailedWork], task_count: Option<usize>) -> bool {
    failures.iter().any(|work| work.task.is_none())
        || task_count.is_some_and(|count| 2 * failures.len() > count)
}
