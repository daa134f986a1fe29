//! Decides whether the worker's program keeps crashing, in which case the worker is not ready. This
//! module does no I/O.
//!
//! A broken release may start up fine, and crash only once it gets work. If its workers stayed
//! ready, a rolling update would go on to replace all the old workers that still function. So a
//! worker counts as *failing* once each of its programs has crashed three times in a row. (Only
//! with `--each` does it have more than one program.) It recovers when one of its programs has run
//! for a minute, or has exited with code 0.
//!
//! Such a broken program also runs fine for as long as it has no partitions. So if it has crashed
//! while it had partitions, only the time that it runs with partitions counts towards recovery. But
//! a standby may never get work again, and could then never recover. For that reason, a worker also
//! recovers once it has been idle for a while.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use n_and_i::Instant;
use n_and_i_core::partitions::placement::{Failing, Streak};

/// With load balancing, how long a failing worker must be idle before it counts as recovered.
///
/// Load balancing takes the work away from a worker that runs a broken release, and offers it some
/// work again within 16 minutes. If the idle worker became ready during that time, the rollout of
/// the broken release would continue.
const IDLE_RECOVERY_WITH_BALANCING: Duration = Duration::from_mins(20);

/// Identifies one of the worker's programs. With `--each`, this is the program's partition.
/// Otherwise there is only one program, and its id is `None`.
pub(super) type ProgramId = Option<i32>;

/// Something that happens to a program.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    Gained(i32),
    Lost(i32),
    /// The program is running. With `--socket`, this means that it has connected.
    Running,
    /// The program has stopped, for whatever reason.
    Stopped,
    Crashed,
    Succeeded,
    /// The program will not run again.
    Removed,
}

/// A shared handle to the worker's [`Health`].
#[derive(Clone, Debug)]
pub(super) struct SharedHealth(Arc<Mutex<Health>>);

impl SharedHealth {
    pub(super) fn new(balances_load: bool) -> Self {
        Self(Arc::new(Mutex::new(Health { balances_load, ..Health::default() })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Health> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(super) struct Health {
    programs: BTreeMap<ProgramId, Program>,
    balances_load: bool,
    /// When the worker became idle. This is reset whenever a program starts or crashes.
    idle_since: Option<Instant>,
    is_failing: bool,
}

#[derive(Debug, Default)]
struct Program {
    partitions: BTreeSet<i32>,
    is_running: bool,
    /// The consecutive crashes.
    crashes: u32,
    /// Whether the program had partitions at the time of any of those crashes.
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
            }
            Input::Lost(partition) => {
                program.partitions.remove(&partition);
            }
            Input::Running => program.is_running = true,
            Input::Stopped => program.is_running = false,
            Input::Crashed => {
                program.is_running = false;
                program.crashes = program.crashes.saturating_add(1);
                program.has_crashed_on_work |= !program.partitions.is_empty();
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
        if matches!(input, Input::Running | Input::Crashed) {
            self.idle_since = None;
        }
        if matches!(input, Input::Crashed) {
            self.is_failing |= self.programs.values().all(Program::keeps_crashing);
        }
    }

    /// Records whether the worker is idle, which means that it can reach its store but has no work.
    pub(super) fn set_idle(&mut self, now: Instant, is_idle: bool) {
        if is_idle {
            self.idle_since.get_or_insert(now);
        } else {
            self.idle_since = None;
        }
    }

    pub(super) fn is_failing(&mut self, now: Instant) -> bool {
        self.handle_time(now);
        self.is_failing
    }

    /// Forgets the crashes of each program that has run for long enough, and those of all programs
    /// if the worker has been idle for long enough.
    fn handle_time(&mut self, now: Instant) {
        let has_lasted = |since: Option<Instant>, duration| {
            since.is_some_and(|since| now.saturating_duration_since(since) >= duration)
        };
        let idle_recovery =
            if self.balances_load { IDLE_RECOVERY_WITH_BALANCING } else { Streak::RECOVERY };
        if has_lasted(self.idle_since, idle_recovery) {
            self.programs.values_mut().for_each(Program::forget_crashes);
            self.is_failing = false;
        }
        for program in self.programs.values_mut() {
            if has_lasted(program.steady_since, Streak::RECOVERY) {
                program.forget_crashes();
                self.is_failing = false;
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
