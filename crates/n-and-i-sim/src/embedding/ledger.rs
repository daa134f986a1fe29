//! Records what the loops do, and checks their writes.
//!
//! The kit cannot see inside a user's worker, so it judges a loop only by its writes, as a storage
//! with fencing would. The rule is that the token must rise whenever a task's writer changes. This
//! one rule also detects two owners, because an old owner that writes after its successor still has
//! its old token.
//!
//! This check misses a late write if the successor happens not to have written yet. `leases.rs`
//! detects such writes.
//!
//! All times are true times, in nanoseconds since the run began.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use n_and_i::IdempotencyKey;
use n_and_i_core::WorkerId;

use super::advice::Interface;
use super::cases::Case;
use super::failure::{Details, Failure, Problem};
use super::leases::Breach;
use super::timeline::{Subject, Timeline};
use super::{Expectations, Report};

pub(super) type SharedLedger = Rc<RefCell<Ledger>>;

pub(super) struct Ledger {
    pub(super) report: Report,
    /// When the latest fault or change of membership ends.
    pub(super) disturbed_until: u64,
    /// When the server's clock has caught up again after its backward steps. `None` if it has never
    /// stepped back.
    pub(super) behind_until: Option<u64>,
    pub(super) has_lost_data: bool,
    /// What the loop drives, as far as its requests have shown.
    pub(super) interface: Interface,
    now: u64,
    interval: u64,
    tasks: Vec<Task>,
    ids: BTreeMap<Identity, usize>,
    /// Actions that are dated in the future. A freeze moves a process's clock ahead of the world,
    /// so what the process does next waits here until the world has caught up.
    pending: Vec<Entry>,
    timeline: Timeline,
    finding: Option<Finding>,
}

/// What a loop reports about a task.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Write { token: i128, until: u64 },
    Complete,
    Abandon,
    Breach(Breach),
}

/// A value by which the store tells workers apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Identity {
    Worker(WorkerId),
    Key(IdempotencyKey),
}

struct Entry {
    at: u64,
    process: usize,
    task: usize,
    action: Action,
}

/// The history of a task.
#[derive(Clone, Default)]
pub(super) struct Task {
    /// Each series of writes by one process, oldest first.
    pub(super) tenures: Vec<Tenure>,
    /// When a job last completed, and when one was last abandoned.
    pub(super) completed_at: Option<u64>,
    pub(super) abandoned_at: Option<u64>,
}

#[derive(Clone, Copy)]
pub(super) struct Tenure {
    pub(super) process: usize,
    pub(super) token: i128,
    pub(super) from: u64,
    /// When the latest write ends.
    pub(super) until: u64,
}

struct Finding {
    problem: Problem,
    description: String,
    timeline: Vec<String>,
}

impl Ledger {
    /// Creates the ledger of one case, which continues the counts of `report`.
    pub(super) fn shared(expected: &Expectations, report: Report) -> SharedLedger {
        Rc::new(RefCell::new(Self {
            report,
            disturbed_until: 0,
            behind_until: None,
            has_lost_data: false,
            interface: if expected.has_partitions() {
                Interface::Worker
            } else {
                Interface::Unknown
            },
            now: 0,
            interval: nanos(expected.group.interval()),
            tasks: (0..expected.tasks).map(|_| Task::default()).collect(),
            ids: BTreeMap::new(),
            pending: Vec::new(),
            timeline: Timeline::default(),
            finding: None,
        }))
    }

    pub(super) fn now(&self) -> u64 {
        self.now
    }

    fn has_partitions(&self) -> bool {
        self.interface == Interface::Worker
    }

    pub(super) fn tasks(&self) -> &[Task] {
        &self.tasks
    }

    /// Returns the task's name in messages: `partition 3`, or `task 3` with pairs.
    pub(super) fn name(&self, task: usize) -> String {
        format!("{} {task}", if self.has_partitions() { "partition" } else { "task" })
    }

    /// Moves the time forward, and applies the actions that have become due.
    pub(super) fn advance(&mut self, now: u64) {
        self.now = now;
        let due: Vec<_> = self.pending.extract_if(.., |entry| entry.at <= now).collect();
        for entry in &due {
            self.apply(entry);
        }
    }

    pub(super) fn record(&mut self, at: u64, process: usize, task: u64, action: Action) {
        let count = self.tasks.len();
        let Some(task) = usize::try_from(task).ok().filter(|task| *task < count) else {
            let description = format!("process {process} names task {task}, must be below {count}");
            return self.fail(Problem::BrokenLoop, None, description);
        };
        let entry = Entry { at, process, task, action };
        if at > self.now {
            self.pending.push(entry);
        } else {
            self.apply(&entry);
        }
    }

    fn apply(&mut self, &Entry { process, task, action, .. }: &Entry) {
        match action {
            Action::Write { token, until } => {
                self.write(task, Tenure { process, token, from: self.now, until });
            }
            Action::Complete => {
                self.report.completed += 1;
                self.tasks[task].completed_at = Some(self.now);
            }
            Action::Abandon => {
                self.report.abandoned += 1;
                self.tasks[task].abandoned_at = Some(self.now);
                let text = format!("process {process} abandons a job on {}", self.name(task));
                self.timeline.push(self.now, Subject::Task(task), text);
            }
            Action::Breach(breach) => self.fail_by_breach(process, task, breach),
        }
    }

    fn fail_by_breach(&mut self, process: usize, task: usize, breach: Breach) {
        let name = self.name(task);
        let deed = match breach {
            Breach::NoLease => format!("wrote to {name}, which it had released or never owned"),
            Breach::Late(by) => format!(
                "wrote to {name} {} after its deadline, when a successor may take over",
                seconds(nanos(by))
            ),
            Breach::ReleasedDuringWrite => format!("released {name} during a write"),
            Breach::EndedLease => {
                format!("went on with a job after it had lost {name} for a while")
            }
            Breach::WrongToken { token, expected } => {
                let description = format!(
                    "the fencing token does not rise among other workers' tokens: process \
                     {process} wrote to {name} with {token}, where a new lease has {expected}"
                );
                return self.fail(Problem::TokenDoesNotRise, Some(task), description);
            }
        };
        self.fail(Problem::TwoOwners, Some(task), format!("two owners: process {process} {deed}"));
    }

    fn write(&mut self, task: usize, write: Tenure) {
        let tenures = &mut self.tasks[task].tenures;
        let previous = match tenures.last_mut() {
            Some(latest) if latest.process == write.process => {
                latest.token = latest.token.max(write.token);
                latest.until = latest.until.max(write.until);
                return;
            }
            other => other.copied(),
        };
        let has_written = tenures.iter().any(|tenure| tenure.process == write.process);
        tenures.push(write);
        let Some(previous) = previous else { return };

        let name = self.name(task);
        let process = write.process;
        let other = previous.process;
        let is_fenced = write.token > previous.token || self.may_lower_token(&previous);
        if self.now < previous.until {
            let description = format!(
                "two owners: process {process} wrote to {name} during a write of process {other}"
            );
            self.fail(Problem::TwoOwners, Some(task), description);
        } else if !is_fenced && has_written && write.token < previous.token {
            let description = format!(
                "two owners: process {process} wrote to {name} {} after process {other} had taken \
                 it over",
                seconds(self.now - previous.from)
            );
            self.fail(Problem::TwoOwners, Some(task), description);
        } else if !is_fenced {
            let description = format!(
                "the fencing token does not rise: process {process} wrote to {name} with {}, after \
                 process {other} with {}",
                write.token, previous.token
            );
            self.fail(Problem::TokenDoesNotRise, Some(task), description);
        }
    }

    /// Returns whether the guarantees allow the next owner a token below that of `previous`.
    ///
    /// Tokens come from the server's clock. So a token can be lower only if that clock has stepped
    /// back, and has not caught up by the time of the grant. The kit does not see the grant, but it
    /// knows that the grant came after the previous owner's last write. With partitions, the store
    /// remembers its highest token, so a lower token also requires that the store has lost data.
    fn may_lower_token(&self, previous: &Tenure) -> bool {
        // Allow a margin, because a token can be ahead of the server's clock. With pairs, tokens
        // advance in whole intervals. With partitions, each further grant within the same
        // millisecond pushes the token ahead.
        let margin = 2 * self.interval + nanos(Duration::from_secs(1));
        let was_behind = self.behind_until.is_some_and(|until| previous.until <= until + margin);
        was_behind && (self.has_lost_data || !self.has_partitions())
    }

    /// Checks that no other process has used this identity.
    pub(super) fn claim(&mut self, process: usize, identity: Identity) {
        let first = *self.ids.entry(identity).or_insert(process);
        if first != process {
            let what = match identity {
                Identity::Worker(_) => "worker id",
                Identity::Key(_) => "idempotency key",
            };
            let tasks = if self.has_partitions() { "partitions" } else { "tasks" };
            let description = format!(
                "processes {first} and {process} have the same {what}, so both own the same {tasks}"
            );
            self.fail(Problem::SharedId, None, description);
        }
    }

    /// Adds an event to the timeline.
    pub(super) fn note(&mut self, text: String) {
        self.timeline.push(self.now, Subject::Group, text);
    }

    /// Adds an operator's command to the timeline.
    pub(super) fn note_command(&mut self, worker: WorkerId, drain: bool) {
        self.report.drains += u64::from(drain);
        let command = if drain { "drain" } else { "resume" };
        if let Some(&process) = self.ids.get(&Identity::Worker(worker)) {
            self.note_process(process, &format!("is told to {command}"));
        }
    }

    /// Adds a change of a process's state to the timeline, and records it as a disturbance from
    /// which the group needs time to recover.
    pub(super) fn note_process(&mut self, process: usize, event: &str) {
        self.timeline.push(
            self.now,
            Subject::Process(process),
            format!("process {process} {event}"),
        );
        self.disturb_until(self.now);
    }

    /// Adds an event to the timeline from which the group needs time to recover.
    pub(super) fn disturb(&mut self, text: String) {
        self.note(text);
        self.disturb_until(self.now);
    }

    pub(super) fn disturb_until(&mut self, time: u64) {
        self.disturbed_until = self.disturbed_until.max(time);
    }

    /// Fails the case, unless it has failed already.
    pub(super) fn fail(&mut self, problem: Problem, task: Option<usize>, description: String) {
        if self.finding.is_none() {
            let timeline = match task {
                Some(task) => self.timeline.of_task(
                    self.now,
                    task,
                    &self.name(task),
                    &self.tasks[task].tenures,
                ),
                None => self.timeline.of_group(self.now),
            };
            self.finding = Some(Finding { problem, description, timeline });
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.finding.is_some()
    }

    pub(super) fn take_failure(&mut self, case: &Case) -> Option<Failure> {
        let Finding { problem, description, timeline } = self.finding.take()?;
        let interface = self.interface;
        let case = case.clone();
        Some(Failure(Box::new(Details { problem, description, timeline, interface, case })))
    }
}

/// Formats a time or a duration.
pub(super) fn seconds(nanos: u64) -> String {
    format!("{:.3} s", Duration::from_nanos(nanos).as_secs_f64())
}

/// Converts a duration, and caps it at ten years so that sums of a few cannot overflow.
pub(super) fn nanos(duration: Duration) -> u64 {
    const TEN_YEARS: u64 = 10 * 365 * 24 * 3_600 * 1_000_000_000;
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX).min(TEN_YEARS)
}
