//! The outside observer: records who works on each task, and checks the guarantees.
//!
//! The ledger sees only what the consumers do, and nothing of the library's state. A consumer
//! reports each turn on a task as a [`Job`]. When a job begins, no other worker may have a job on
//! that task, and a new owner's fencing token must be greater.
//!
//! One overlap is allowed: a suspended process cannot end its job. Such a job is marked as
//! superseded, and fails the run only if it still performs its side effect. The history exempts the
//! documented limits of the guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::TASKS;
use super::history::History;
use super::keyed::SharedDatabase;
use super::spawning;

/// How often each kind of event happened.
pub(super) type Coverage = BTreeMap<&'static str, u64>;
pub(super) const WORKER_INTERVALS: &str = "worker-intervals";

#[derive(Clone, Default)]
pub(super) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub(super) fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) history: History,
    /// Whether all tasks were seen to be served after the latest storm.
    pub(super) has_recovered: bool,
    /// The storage of `KeyedState` with the history of each key, in the search that uses it.
    pub(super) database: Option<SharedDatabase>,
    /// If set, every process runs this spawning loop in place of its generated loop.
    pub(super) spawning: Option<spawning::Variant>,
    tasks: [TaskRecord; TASKS as usize],
    jobs: u64,
    violation: Option<String>,
    coverage: Coverage,
}

/// A worker: the index of its process in the history, and its index in that process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Owner {
    pub(super) pod: usize,
    pub(super) worker: usize,
}

#[derive(Default)]
struct TaskRecord {
    running: Vec<RunningJob>,
    /// When a job last began or ended.
    served: Duration,
    /// The latest owner, its token, and when it first used that token.
    fence: Option<(Owner, i64, Duration)>,
    /// When the latest job began (`begun`), and when the previous owner's last job began
    /// (`begun_by_predecessor`). The latter is zero if the guarantees allow the two owners to
    /// overlap.
    begun: Duration,
    begun_by_predecessor: Duration,
    writes: Writes,
}

/// The latest writes to one task, as its clients and its storage know them. Writes are numbered
/// from 1.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) acknowledged: u64,
    pub(super) stored: u64,
}

struct RunningJob {
    id: u64,
    owner: Owner,
    /// Whether another worker began the task while this job's process was suspended.
    is_superseded: bool,
}

/// One turn of a worker on a task, until dropped.
pub(super) struct Job<'a> {
    ledger: &'a SharedLedger,
    task: usize,
    id: u64,
}

impl<'a> Job<'a> {
    pub(super) fn begin(shared: &'a SharedLedger, task: u8, owner: Owner, token: i64) -> Self {
        let mut ledger = shared.lock();
        let task = usize::from(task);
        ledger.check_exclusive(task, owner);
        ledger.record_turn(task, owner);
        ledger.check_token(task, owner, token);
        ledger.jobs += 1;
        let id = ledger.jobs;
        ledger.tasks[task].running.push(RunningJob { id, owner, is_superseded: false });
        ledger.check_limit(owner);
        Self { ledger: shared, task, id }
    }

    /// Performs the job's side effect.
    pub(super) fn commit(&self) {
        let mut ledger = self.ledger.lock();
        if ledger.tasks[self.task].running.iter().any(|job| job.id == self.id && job.is_superseded)
        {
            ledger.fail(&format!(
                "late write: task {} has had another owner since the job began",
                self.task
            ));
        }
    }
}

impl Drop for Job<'_> {
    fn drop(&mut self) {
        let mut ledger = self.ledger.lock();
        ledger.tasks[self.task].running.retain(|job| job.id != self.id);
        ledger.tasks[self.task].served = ledger.history.now();
    }
}

impl Ledger {
    /// Records the first violation. A panic would not do, because `run_each` catches panics.
    pub(super) fn fail(&mut self, text: &str) {
        self.violation.get_or_insert_with(|| format!("at {:.3?}: {text}", self.history.now()));
    }

    pub(super) fn has_failed(&self) -> bool {
        self.violation.is_some()
    }

    pub(super) fn count(&mut self, name: &'static str, count: u64) {
        *self.coverage.entry(name).or_default() += count;
    }

    pub(super) fn writes(&mut self, task: u8) -> &mut Writes {
        &mut self.tasks[usize::from(task)].writes
    }

    pub(super) fn finish(&mut self) -> (Option<String>, Coverage) {
        let intervals = self.history.pods.iter().map(|pod| {
            let lifetime = pod.exited.unwrap_or(self.history.now()).saturating_sub(pod.started);
            lifetime.as_nanos() * pod.release.workers as u128 / pod.release.interval.as_nanos()
        });
        self.count(WORKER_INTERVALS, intervals.sum::<u128>().try_into().expect("a run is short"));
        self.count("jobs", self.jobs);
        (self.violation.take(), std::mem::take(&mut self.coverage))
    }

    /// Checks that shutdowns end, and that every task is served once the group has had time to
    /// recover.
    pub(super) fn check_progress(&mut self) {
        let hung = self.history.running().find(|pod| {
            let drain = pod.release.time_to_finish.unwrap_or(Duration::from_secs(20));
            let limit = drain + 3 * pod.release.interval;
            pod.asked_to_stop
                .is_some_and(|asked| self.history.now() > asked.max(pod.stalled_until) + limit)
        });
        if let Some(place) = hung.map(|pod| pod.who.worker) {
            self.fail(&format!("shutdown hangs: worker {place}"));
        }
        if self.has_recovered || !self.history.is_recovery_due() {
            return;
        }
        let Some(task) = self.tasks.iter().position(|task| task.running.is_empty()) else {
            self.has_recovered = true;
            return self.count("recoveries", 1);
        };
        // Allow a gap of three intervals, because a task may be between two owners. That happens,
        // for example, when a standby stops waiting and joins.
        let now = self.history.now();
        let release = self.history.running().last().expect("the rollout is complete").release;
        if now > self.tasks[task].served + 3 * release.interval {
            let served = self.tasks[task].served;
            self.fail(&format!("not served: task {task}, since {served:.3?} ({release})"));
        }
    }

    /// Returns the worker that runs a task in a recovered group, if it has owned the task for
    /// `at_least`.
    pub(super) fn settled_owner(&self, task: u8, at_least: Duration) -> Option<Owner> {
        let record = &self.tasks[usize::from(task)];
        if record.running.is_empty() {
            return None;
        }
        let (owner, _, since) = record.fence?;
        let is_settled = self.history.now() > since + at_least && self.history.is_recovery_due();
        if is_settled { Some(owner) } else { None }
    }

    fn check_exclusive(&mut self, task: usize, owner: Owner) {
        let mut running = std::mem::take(&mut self.tasks[task].running);
        for job in running.iter_mut().filter(|job| job.owner != owner) {
            if self.may_overlap(job.owner, owner) {
                self.count("exempt overlaps", 1);
            } else if self.history.pods[job.owner.pod].stalled_until >= self.history.now() {
                job.is_superseded = true;
            } else {
                let old = self.describe(job.owner);
                let new = self.describe(owner);
                self.fail(&format!("two owners: task {task}, {old} and {new}"));
            }
        }
        self.tasks[task].running = running;
        self.tasks[task].served = self.history.now();
    }

    fn check_limit(&mut self, owner: Owner) {
        let release = self.history.pods[owner.pod].release;
        let Some((max, count)) = release.max_partitions().zip(release.partitions) else { return };
        // Ignore superseded jobs. Such a job still exists only because it has not been polled since
        // its process woke up.
        let is_own = |job: &RunningJob| job.owner == owner && !job.is_superseded;
        let busy = (0..).zip(&self.tasks).filter(|(_, task)| task.running.iter().any(is_own));
        let partitions: BTreeSet<i32> = busy.map(|(task, _)| task % count).collect();
        self.count("jobs at a limit", u64::from(partitions.len() == max as usize));
        if partitions.len() > max as usize {
            self.fail(&format!("over its limit: {} works on {partitions:?}", self.describe(owner)));
        }
    }

    fn record_turn(&mut self, task: usize, owner: Owner) {
        let last = self.tasks[task].fence.map(|(last, ..)| last).filter(|last| *last != owner);
        let may_overlap = last.map(|last| self.may_overlap(last, owner));
        let record = &mut self.tasks[task];
        let before = std::mem::replace(&mut record.begun, self.history.now());
        if let Some(may_overlap) = may_overlap {
            record.begun_by_predecessor = if may_overlap { Duration::ZERO } else { before };
        }
    }

    /// Returns whether the task's latest owner has had it to itself since this time.
    pub(super) fn has_one_owner_since(&self, task: u8, time: Duration) -> bool {
        self.tasks[usize::from(task)].begun_by_predecessor <= time
    }

    fn check_token(&mut self, task: usize, owner: Owner, token: i64) {
        if let Some((last, last_token, used)) = self.tasks[task].fence {
            if (last, last_token) == (owner, token) {
                return;
            }
            self.count("owner changes", u64::from(last != owner));
            if token <= last_token {
                let [old, new] = [last, owner].map(|owner| &self.history.pods[owner.pod].release);
                if self.history.may_lower_token(old, used, new) || self.may_overlap(last, owner) {
                    self.count("exempt tokens", 1);
                } else {
                    let old = self.describe(last);
                    let new = self.describe(owner);
                    self.fail(&format!(
                        "token falls: task {task}, by {} from {old} to {new}",
                        last_token - token
                    ));
                }
            }
        }
        self.tasks[task].fence = Some((owner, token, self.history.now()));
    }

    fn may_overlap(&self, one: Owner, other: Owner) -> bool {
        [one, other]
            .iter()
            .any(|owner| self.history.may_lose_lease(&self.history.pods[owner.pod].release))
    }

    pub(super) fn describe(&self, owner: Owner) -> String {
        let pod = &self.history.pods[owner.pod];
        format!("worker {}.{} ({})", pod.who.worker, owner.worker, pod.release)
    }
}
