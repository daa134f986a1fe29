//! Decides whether the worker's program keeps crashing, so that the worker is not ready. Sans-IO.
//!
//! A release can start well and crash only on its work. If its workers stayed ready, a rolling
//! update would replace all the workers that still serve. So a worker *is failing* once each of its
//! programs has crashed three times in a row, and until one of them has run for a minute or has
//! exited with code 0. Only `--each` has more than one program.
//!
//! Two things must not mislead this rule:
//!
//! - A broken program runs well while it has no partitions. After a crash on work, only a run with
//!   work counts as recovery.
//! - A poisonous partition crashes every release, and would stall every rollout. So a crash does
//!   not count while the program has a partition that was [failing elsewhere] when the worker
//!   joined.
//!
//! [failing elsewhere]: super::known_failures

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use n_and_i::Instant;
use n_and_i::placement::{Failing, Streak};

/// The partition of a program of `--each`, or `None` for a worker's only program.
pub(super) type ProgramId = Option<i32>;

/// Something that happens to a program.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    Gained(i32),
    Lost(i32),
    /// The program runs. With a socket, it has connected.
    Running,
    /// The program has stopped, for whatever reason.
    Stopped,
    Crashed,
    Succeeded,
    /// The program will not run again.
    Removed,
}

/// The health of the worker's programs, shared by all that report to it.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedHealth(Arc<Mutex<Health>>);

impl SharedHealth {
    pub(super) fn lock(&self) -> MutexGuard<'_, Health> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(super) struct Health {
    programs: BTreeMap<ProgramId, Program>,
    /// The partitions that were failing on another worker, until they have run well here.
    known_failures: BTreeSet<i32>,
    /// The crashes of all programs so far.
    crashes: u32,
    is_failing: bool,
}

#[derive(Debug, Default)]
struct Program {
    partitions: BTreeSet<i32>,
    /// When the program last gained a partition.
    gained_at: Instant,
    is_running: bool,
    /// The consecutive crashes.
    crashes: u32,
    /// Whether the program had partitions in any of these crashes.
    has_crashed_on_work: bool,
    /// Since when the program has been running in a way that counts as recovery.
    steady_since: Option<Instant>,
}

impl Health {
    pub(super) fn handle(&mut self, now: Instant, id: ProgramId, input: Input) {
        self.handle_time(now);
        let program = self.programs.entry(id).or_default();
        match input {
            Input::Gained(partition) => {
                program.partitions.insert(partition);
                program.gained_at = now;
            }
            Input::Lost(partition) => {
                program.partitions.remove(&partition);
            }
            Input::Running => program.is_running = true,
            Input::Stopped => program.is_running = false,
            Input::Crashed => {
                program.is_running = false;
                self.crashes = self.crashes.saturating_add(1);
                if program.partitions.is_disjoint(&self.known_failures) {
                    program.crashes = program.crashes.saturating_add(1);
                    program.has_crashed_on_work |= !program.partitions.is_empty();
                }
            }
            Input::Succeeded => {
                program.is_running = false;
                program.forget_crashes();
                self.is_failing = false;
            }
            Input::Removed => {
                self.programs.remove(&id);
                return;
            }
        }
        program.update_steady_since(now);
        if matches!(input, Input::Crashed) {
            self.is_failing |= self.programs.values().all(Program::keeps_crashing);
        }
    }

    /// Notes partitions whose work keeps failing on some worker of the group.
    pub(super) fn handle_known_failures(&mut self, partitions: impl IntoIterator<Item = i32>) {
        // A worker publishes its own failures from the third crash on. From then on, the reported
        // partitions may be this worker's, and it must not excuse itself with them.
        if self.crashes < Failing::PERSISTENT {
            self.known_failures.extend(partitions);
        }
    }

    pub(super) fn is_failing(&mut self, now: Instant) -> bool {
        self.handle_time(now);
        self.is_failing
    }

    /// Ends the crash loops of the programs that have run for long enough.
    fn handle_time(&mut self, now: Instant) {
        let is_long_ago = |then| now.saturating_duration_since(then) >= Streak::RECOVERY;
        for program in self.programs.values_mut() {
            if program.steady_since.is_some_and(is_long_ago) {
                program.forget_crashes();
                self.is_failing = false;
                if is_long_ago(program.gained_at) {
                    self.known_failures.retain(|known| !program.partitions.contains(known));
                }
            }
        }
    }
}

impl Program {
    fn keeps_crashing(&self) -> bool {
        self.crashes >= Failing::PERSISTENT
    }

    fn forget_crashes(&mut self) {
        self.crashes = 0;
        self.has_crashed_on_work = false;
    }

    fn update_steady_since(&mut self, now: Instant) {
        let lacks_work = self.has_crashed_on_work && self.partitions.is_empty();
        if self.is_running && !lacks_work {
            self.steady_since.get_or_insert(now);
        } else {
            self.steady_since = None;
        }
    }
}
