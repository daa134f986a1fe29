//! The record of a worker's failing work.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use n_and_i_core::Instant;
use slab::Slab;

/// Work that has failed and not yet recovered.
///
/// Work has recovered when it returns `Ok` or runs for a minute. A failure to load tasks ends with the next
/// successful load. A worker forgets the failures of tasks and partitions that it no longer has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Failure {
    partition: i32,
    task: Option<String>,
    count: u32,
    error: String,
    /// The work runs, and any other worker would get the same input.
    pub(crate) is_bad_input: bool,
}

impl Failure {
    /// Returns the partition of the work.
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// Returns the task's key in `Debug` format, or `None` if the failure concerns the partition.
    pub fn task(&self) -> Option<&str> {
        self.task.as_deref()
    }

    /// Returns the number of consecutive failures.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the latest error or panic message.
    pub fn error(&self) -> &str {
        &self.error
    }
}

/// `task 42 of partition 7, failure 3: connection refused`
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(task) = &self.task {
            write!(f, "task {task} of ")?;
        }
        write!(f, "partition {}, failure {}: {}", self.partition, self.count, self.error)
    }
}

/// All failures of one worker. It has its own lock, so that reading it never delays the driver.
#[derive(Clone, Default)]
pub(crate) struct Failures(Arc<Mutex<Slab<Record>>>);

struct Record {
    failure: Failure,
    /// When the restarted work counts as recovered. Comparing on read saves a timer per task.
    recovers_at: Option<Instant>,
}

impl Record {
    fn is_failing(&self, now: Instant) -> bool {
        self.recovers_at.is_none_or(|time| now < time)
    }
}

impl Failures {
    /// Returns the current failures, ordered by partition and task.
    pub(crate) fn snapshot(&self, now: Instant) -> Vec<Failure> {
        let current =
            |(_, record): (_, &Record)| record.is_failing(now).then(|| record.failure.clone());
        let mut failures: Vec<_> = self.lock().iter().filter_map(current).collect();
        failures.sort_unstable();
        failures
    }

    /// Starts to record the failures of a partition, or of one of its tasks.
    pub(crate) fn streak(&self, partition: i32, task: Option<String>) -> Streak {
        let failure =
            Failure { partition, task, count: 0, error: String::new(), is_bad_input: false };
        let index = self.lock().insert(Record { failure, recovers_at: Some(Instant::ORIGIN) });
        Streak { failures: self.clone(), index }
    }

    fn lock(&self) -> MutexGuard<'_, Slab<Record>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The consecutive failures of one partition or task. Dropping it clears the record.
pub(crate) struct Streak {
    failures: Failures,
    index: usize,
}

impl Streak {
    /// Marks the failures as no reason to move the partition.
    pub(crate) fn for_bad_input(self) -> Self {
        self.failures.lock()[self.index].failure.is_bad_input = true;
        self
    }

    pub(crate) fn fail(&self, now: Instant, error: String) {
        let record = &mut self.failures.lock()[self.index];
        let before = if record.is_failing(now) { record.failure.count } else { 0 };
        record.failure.count = before.saturating_add(1);
        (record.failure.error, record.recovers_at) = (error, None);
    }

    /// Ends the streak at `time`, unless the work fails again before then.
    pub(crate) fn recover_at(&self, time: Instant) {
        self.failures.lock()[self.index].recovers_at.get_or_insert(time);
    }
}

impl Drop for Streak {
    fn drop(&mut self) {
        self.failures.lock().remove(self.index);
    }
}
