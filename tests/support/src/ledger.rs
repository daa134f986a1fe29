//! The check for two owners and for fencing tokens.

mod span;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

pub use span::Span;
pub use tasks::{Sharing, Tasks};

/// The end of a job that still runs.
const OPEN: u64 = u64::MAX;

/// Records who works on which task, and finds violations of these rules:
///
/// - Two jobs on one task never overlap.
/// - A new owner has a strictly greater fencing token.
/// - The token of one owner never falls.
///
/// Work in this process calls [`begin`](Self::begin). Work elsewhere is replayed with
/// [`of_jobs`](Self::of_jobs).
///
/// `begin` does not panic, because the library would catch a panic in the work. So give the work
/// clones, which share their record, and keep the original in the test. Dropping the original fails
/// on a violation that the test has not read.
#[derive(Debug)]
pub struct Ledger<K = i32> {
    entries: Arc<Mutex<Entries<K>>>,
    is_original: bool,
}

#[derive(Debug)]
struct Entries<K> {
    latest: BTreeMap<K, Tenure>,
    /// Counts the calls of `begin`, whose order stands in for time.
    begun: u64,
    served: BTreeSet<(K, usize)>,
    moves: u32,
    violation: Option<String>,
    is_violation_read: bool,
}

/// A period in which a worker used a task. All tenures of a ledger are on one clock, in any unit.
#[derive(Clone, Copy, Debug)]
pub struct Tenure {
    /// The worker.
    pub worker: usize,
    /// The fencing token, unless the program does not report it.
    pub token: Option<i64>,
    /// The start.
    pub from: u64,
    /// The end, at which a successor may start.
    pub until: u64,
}

/// Whether two tenures of the same worker may overlap.
#[derive(Clone, Copy, PartialEq)]
enum OwnOverlap {
    Forbidden,
    Allowed,
}

impl Tenure {
    /// Returns the rule that `next` breaks, if any. `next` is on the same task, and starts no
    /// earlier.
    fn conflict(&self, next: &Self, own_overlap: OwnOverlap) -> Option<&'static str> {
        let overlaps = next.from < self.until;
        let tokens = self.token.zip(next.token);
        if self.worker != next.worker {
            let is_stale = tokens.is_some_and(|(old, new)| new <= old);
            overlaps.then_some("two owners").or(is_stale.then_some("tokens do not rise"))
        } else if overlaps && own_overlap == OwnOverlap::Forbidden {
            Some("two jobs at once")
        } else {
            tokens.is_some_and(|(old, new)| new < old).then_some("the token fell")
        }
    }
}

impl<K: Ord + Clone + Debug> Ledger<K> {
    /// Replays jobs, which may be in any order.
    pub fn of_jobs(jobs: impl IntoIterator<Item = (K, Tenure)>) -> Self {
        Self::replay(jobs, OwnOverlap::Forbidden)
    }

    /// Like [`of_jobs`](Self::of_jobs), for a program in which an owner may run several jobs on a
    /// task at once.
    pub fn of_concurrent_jobs(jobs: impl IntoIterator<Item = (K, Tenure)>) -> Self {
        Self::replay(jobs, OwnOverlap::Allowed)
    }

    fn replay(jobs: impl IntoIterator<Item = (K, Tenure)>, own_overlap: OwnOverlap) -> Self {
        let mut jobs: Vec<_> = jobs.into_iter().collect();
        jobs.sort_by_key(|(_, tenure)| (tenure.from, tenure.until));
        let ledger = Self::default();
        for (task, tenure) in jobs {
            ledger.lock().enter(task, tenure, own_overlap);
        }
        ledger
    }

    /// Begins a job, which runs until the result is dropped.
    #[must_use = "the job ends when this is dropped"]
    pub fn begin(&self, worker: usize, task: K, token: i64) -> Job<K> {
        let mut entries = self.lock();
        entries.begun += 1;
        let tenure = Tenure { worker, token: Some(token), from: entries.begun, until: OPEN };
        entries.enter(task.clone(), tenure, OwnOverlap::Forbidden);
        Job { ledger: self.clone(), task }
    }

    /// Returns the first violation so far.
    pub fn violation(&self) -> Option<String> {
        let mut entries = self.lock();
        entries.is_violation_read = entries.violation.is_some();
        entries.violation.clone()
    }

    /// Fails on any violation so far. The queries below do that too.
    #[track_caller]
    pub fn check(&self) {
        if let Some(violation) = self.violation() {
            panic!("{violation}");
        }
    }

    /// Returns the tasks on which a job runs now.
    pub fn running(&self) -> Vec<K> {
        self.check();
        let entries = self.lock();
        let running = entries.latest.iter().filter(|(_, tenure)| tenure.until == OPEN);
        running.map(|(task, _)| task.clone()).collect()
    }

    /// Returns on how many tasks a job has begun since the previous call, and on which workers.
    pub fn take_served(&self) -> (usize, Vec<usize>) {
        self.check();
        let served = std::mem::take(&mut self.lock().served);
        let (tasks, workers): (BTreeSet<_>, BTreeSet<_>) = served.into_iter().unzip();
        (tasks.len(), workers.into_iter().collect())
    }

    /// Returns how often a task has changed its owner since the previous call.
    pub fn take_moves(&self) -> u32 {
        self.check();
        std::mem::take(&mut self.lock().moves)
    }
}

impl<K> Ledger<K> {
    fn lock(&self) -> MutexGuard<'_, Entries<K>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K> Default for Ledger<K> {
    fn default() -> Self {
        let entries = Entries {
            latest: BTreeMap::new(),
            begun: 0,
            served: BTreeSet::new(),
            moves: 0,
            violation: None,
            is_violation_read: false,
        };
        Self { entries: Arc::new(Mutex::new(entries)), is_original: true }
    }
}

impl<K> Clone for Ledger<K> {
    fn clone(&self) -> Self {
        Self { entries: Arc::clone(&self.entries), is_original: false }
    }
}

impl<K> Drop for Ledger<K> {
    fn drop(&mut self) {
        if self.is_original && !thread::panicking() {
            let entries = self.lock();
            if let Some(violation) =
                entries.violation.as_ref().filter(|_| !entries.is_violation_read)
            {
                panic!("{violation}");
            }
        }
    }
}

impl<K: Ord + Clone + Debug> Entries<K> {
    fn enter(&mut self, task: K, mut next: Tenure, own_overlap: OwnOverlap) {
        if let Some(latest) = self.latest.get(&task) {
            if let Some(rule) = latest.conflict(&next, own_overlap) {
                let describe = || format!("{rule}: task {task:?} has {latest:?}, then {next:?}");
                self.violation.get_or_insert_with(describe);
            }
            self.moves += u32::from(latest.worker != next.worker);
            // Keep the later end. Only the latest job on a task is stored, so a short job would
            // otherwise hide a longer one that began before it.
            next.until = next.until.max(latest.until);
        }
        self.served.insert((task.clone(), next.worker));
        self.latest.insert(task, next);
    }
}

/// A running job of a [`Ledger`].
#[derive(Debug)]
pub struct Job<K: Ord = i32> {
    ledger: Ledger<K>,
    task: K,
}

impl<K: Ord> Drop for Job<K> {
    fn drop(&mut self) {
        if let Some(tenure) = self.ledger.lock().latest.get_mut(&self.task) {
            tenure.until = tenure.from;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A job on one task: worker, token, start and end.
    type Row = (usize, i64, u64, u64);

    fn jobs(rows: &[Row]) -> impl Iterator<Item = (i32, Tenure)> {
        let job = |&(worker, token, from, until): &Row| {
            (7, Tenure { worker, token: Some(token), from, until })
        };
        rows.iter().map(job)
    }

    /// Runs the jobs through `begin`, on a clock that counts to 100.
    fn live(rows: &[Row]) -> Ledger {
        let (ledger, mut running) = (Ledger::default(), Vec::new());
        for now in 0..100 {
            running.retain(|(until, _)| *until > now);
            for &(worker, token, _, until) in rows.iter().filter(|row| row.2 == now) {
                running.push((until, ledger.begin(worker, 7, token)));
            }
        }
        ledger
    }

    fn broken_rule(ledger: &Ledger) -> Option<String> {
        Some(ledger.violation()?.split_once(':')?.0.to_owned())
    }

    #[test]
    fn the_ledger_finds_the_same_violations_in_live_and_replayed_histories() {
        let histories: [(&[Row], _); 9] = [
            (&[(0, 1, 0, 10), (0, 1, 10, 20), (1, 2, 20, 30), (0, 3, 30, 40)], None),
            (&[(0, 1, 0, 10), (1, 2, 9, 20)], Some("two owners")),
            (&[(1, 2, 9, 20), (0, 1, 0, 10)], Some("two owners")),
            (&[(0, 1, 0, 50), (1, 2, 10, 20), (1, 2, 60, 70)], Some("two owners")),
            (&[(0, 1, 0, 10), (0, 1, 9, 20)], Some("two jobs at once")),
            (&[(0, 2, 0, 10), (1, 2, 15, 20)], Some("tokens do not rise")),
            (&[(0, 2, 0, 10), (1, 1, 15, 20)], Some("tokens do not rise")),
            (&[(0, 1, 0, 10), (1, 2, 10, 20), (0, 1, 20, 30)], Some("tokens do not rise")),
            (&[(0, 2, 0, 10), (0, 1, 15, 20)], Some("the token fell")),
        ];
        for (rows, rule) in histories {
            assert_eq!(broken_rule(&Ledger::of_jobs(jobs(rows))).as_deref(), rule, "{rows:?}");
            assert_eq!(broken_rule(&live(rows)).as_deref(), rule, "{rows:?}");
        }
    }

    #[test]
    fn concurrent_jobs_of_one_owner_must_all_end_before_the_next_owner_starts() {
        for (from, rule) in [(50, None), (49, Some("two owners"))] {
            let rows = [(0, 1, 0, 50), (0, 1, 10, 20), (1, 2, from, 60)];
            assert_eq!(broken_rule(&Ledger::of_concurrent_jobs(jobs(&rows))).as_deref(), rule);
        }
    }

    #[test]
    fn jobs_without_tokens_are_checked_for_overlap() {
        for (from, rule) in [(10, None), (9, Some("two owners"))] {
            let rows = [(0, 1, 0, 10), (1, 1, from, 20)];
            let jobs = jobs(&rows).map(|(task, tenure)| (task, Tenure { token: None, ..tenure }));
            assert_eq!(broken_rule(&Ledger::of_jobs(jobs)).as_deref(), rule);
        }
    }

    #[test]
    fn the_ledger_checks_each_task_independently() {
        let ledger = Ledger::default();
        let _long = ledger.begin(0, 'a', 5);
        drop(ledger.begin(1, 'b', 1));
        drop(ledger.begin(2, 'b', 2));
        assert_eq!(ledger.running(), ['a']);
        assert_eq!((ledger.take_served(), ledger.take_moves()), ((2, vec![0, 1, 2]), 1));
        assert_eq!((ledger.take_served(), ledger.take_moves()), ((0, vec![]), 0));
    }

    #[test]
    #[should_panic(expected = "two owners")]
    fn a_violation_after_the_last_check_fails_the_test() {
        let ledger = Ledger::default();
        ledger.check();
        let work = ledger.clone();
        let _jobs = [work.begin(0, 7, 1), work.begin(1, 7, 2)];
    }

    #[test]
    #[should_panic(expected = "two owners")]
    fn reading_the_ledger_panics_after_a_violation() {
        live(&[(0, 1, 0, 10), (1, 2, 9, 20)]).take_served();
    }
}
