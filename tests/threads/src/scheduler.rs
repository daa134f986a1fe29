//! Decides which task runs next.

use std::collections::BTreeMap;
use std::time::Duration;

use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};

use crate::clock::now;

/// The mean number of steps from one stall to the next.
const STEPS_PER_STALL: u32 = 8_000;
/// Twice the length of a lease.
const LONGEST_STALL_TICKS: u32 = 80;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Mode {
    /// The control: a task runs until it waits, as on one thread.
    Single,
    /// A task may fall behind the others at any lock or atomic. No time passes meanwhile.
    Threads,
    /// A task may also stand still there for longer than a lease.
    Stalls,
}

/// Lets another thread run, in the middle of synchronous code.
pub fn preempt() {
    shuttle::thread::sleep(Duration::ZERO);
}

/// Holds a task back for many steps at once. A race needs that, and a uniform choice rarely does
/// it.
pub struct Laggards {
    mode: Mode,
    /// The mean number of steps for which a task runs before it is held back.
    steps_per_switch: u32,
    step: u64,
    held: BTreeMap<TaskId, HeldUntil>,
}

#[derive(Clone, Copy, Default)]
struct HeldUntil {
    /// Before this step, the task runs only if no other can.
    step: u64,
    /// Before this tick, it does not run at all.
    tick: u32,
}

impl Laggards {
    pub fn new(mode: Mode) -> Self {
        Self { mode, steps_per_switch: 4 << fastrand::u32(..5), step: 0, held: BTreeMap::new() }
    }

    fn hold_back(&mut self, task: TaskId) {
        let stalls = self.mode == Mode::Stalls && one_in(STEPS_PER_STALL / self.steps_per_switch);
        let tick = if stalls { now() + fastrand::u32(..LONGEST_STALL_TICKS) } else { 0 };
        let step = self.step + (1 << fastrand::u32(..=10));
        self.held.insert(task, HeldUntil { step, tick });
    }
}

impl Scheduler for Laggards {
    /// Allows a single execution, because each seed gets a new scheduler.
    fn new_execution(&mut self) -> Option<Schedule> {
        (self.step == 0).then(Schedule::default)
    }

    fn next_task(&mut self, tasks: &[&Task], current: Option<TaskId>, _: bool) -> Option<TaskId> {
        self.step += 1;
        // The first task advances the clock, so it runs only when no other task can.
        let clock = TaskId::from(0);
        let runnable = || tasks.iter().map(|task| task.id()).filter(|id| *id != clock);
        if let Some(current) = runnable().find(|id| Some(*id) == current) {
            if self.mode == Mode::Single || !one_in(self.steps_per_switch) {
                return Some(current);
            }
            self.hold_back(current);
        }
        let held = |id: &TaskId| self.held.get(id).copied().unwrap_or_default();
        let awake = runnable().filter(|id| held(id).tick <= now());
        // Choose at random among the tasks that are not held back, or else take the next one due.
        let next = awake.min_by_key(|id| (held(id).step.max(self.step), fastrand::u32(..)));
        Some(next.unwrap_or(tasks[0].id()))
    }

    fn next_u64(&mut self) -> u64 {
        fastrand::u64(..)
    }
}

pub fn one_in(count: u32) -> bool {
    fastrand::u32(..count) == 0
}
