//! Checks that no task has two owners, for examples that print their pairs but no times.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i::{Instant, boot_time};
use n_and_i_test_support::{Ledger, Process, Tenure};

/// The interval of the programs.
pub(super) const INTERVAL: Duration = Duration::from_secs(5);
/// Each pair of up to six workers has one of these ids.
pub(super) const TASKS: usize = 6;

/// `(i, n)`, which stands for the tasks with `id % n == i`.
pub(super) type Pair = (usize, usize);

/// A process and its jobs. The program prints no times, so the test notes when each line appears.
pub(super) struct Watched {
    pub(super) process: Process,
    parse: fn(&str) -> Option<Pair>,
    jobs: Vec<Job>,
    read_at: Instant,
}

struct Job {
    pair: Pair,
    /// Its line was printed between these two times.
    earliest: Instant,
    latest: Instant,
}

impl Watched {
    /// Starts a process. `parse` returns the tasks on which a line of its output reports a job.
    pub(super) fn start(start: impl FnOnce() -> Process, parse: fn(&str) -> Option<Pair>) -> Self {
        let read_at = boot_time();
        Self { process: start(), parse, jobs: Vec::new(), read_at }
    }

    /// Returns the tasks of each job that was certainly reported after `since`, up to the latest
    /// call of [`check_exclusivity`].
    pub(super) fn pairs_after(&self, since: Instant) -> impl Iterator<Item = Pair> {
        self.jobs.iter().filter(move |job| job.earliest > since).map(|job| job.pair)
    }

    pub(super) fn latest_pair_after(&self, since: Instant) -> Option<Pair> {
        self.pairs_after(since).last()
    }

    fn read_new_jobs(&mut self) {
        let earliest = std::mem::replace(&mut self.read_at, boot_time());
        let lines = self.process.lines();
        let latest = boot_time();
        let pairs = lines.iter().filter_map(|line| (self.parse)(line)).skip(self.jobs.len());
        self.jobs.extend(pairs.map(|pair| Job { pair, earliest, latest }));
    }

    /// Returns the times in which the worker has certainly owned each task. A task cannot go to
    /// another worker and come back within an interval, so those are the times between two jobs.
    fn tenures(&self, worker: usize) -> Vec<(usize, Tenure)> {
        let mut tenures = Vec::new();
        let mut previous_jobs = BTreeMap::new();
        for second in &self.jobs {
            let Some(first) = previous_jobs.insert(second.pair, second) else { continue };
            let is_close = second.latest < first.earliest.saturating_add(INTERVAL);
            if is_close && first.latest < second.earliest {
                let (from, until) = (first.latest.as_nanos(), second.earliest.as_nanos());
                let tenure = Tenure { worker, token: None, from, until };
                let (i, n) = first.pair;
                tenures.extend((i..TASKS).step_by(n).map(|task| (task, tenure)));
            }
        }
        tenures
    }
}

/// Reads what the workers have printed since the previous call. Fails if a task has had two owners.
pub(super) fn check_exclusivity(workers: &mut [Watched]) {
    let mut tenures = Vec::new();
    for (number, worker) in workers.iter_mut().enumerate() {
        worker.read_new_jobs();
        tenures.extend(worker.tenures(number));
    }
    Ledger::of_jobs(tenures).check();
}
