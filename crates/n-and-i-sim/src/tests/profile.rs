//! The random choices that define a generated consumer.

use crate::random::Random;

/// The shape of a service's code.
#[derive(Clone, Copy, Debug)]
pub(super) struct Consumer {
    pub(super) main_loop: Loop,
    pub(super) fan_out: FanOut,
    /// Whether tasks would skip the lease check before each job. Read it through
    /// [`Consumer::only_pauses`], which ignores it where that is unsafe.
    skips_check: bool,
    /// Whether `run_each` serves state in memory, in place of `fan_out`.
    pub(super) has_state: bool,
    /// The probability that a job in a storm takes up to 25 s.
    pub(super) long_jobs: f64,
    /// The probability that a job in a storm fails or panics.
    pub(super) failures: f64,
    /// The probability that all of a worker's jobs fail in storms.
    pub(super) broken_workers: f64,
    /// The probability that a worker drains itself in an interval of a storm.
    pub(super) drains: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Loop {
    /// Drains the work on a lease, then calls `next`.
    Next,
    /// Always polls the stream of changes, and leaves old work running until its drain window
    /// closes.
    Stream,
    /// Spawns jobs that keep a clone of their lease, and calls `next` at once.
    BesideNext,
    Run,
    /// `run_each`. Pairs use `run` instead.
    RunEach,
    /// `run_each` with `spawned`. Pairs use `run` instead.
    Spawned,
    /// `run_tasks`. Pairs use `run` instead.
    RunTasks,
    /// `run_singleton` if the group has one partition, and otherwise like `RunEach`.
    Singleton,
}

/// How the tasks of one partition share the `Partition`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FanOut {
    /// One future joins tasks that borrow it.
    Reference,
    /// Tasks with separate wakers share an `Arc`.
    Arc,
    /// Each task has a clone.
    Clones,
}

impl Consumer {
    /// Whether the work on a partition spawns a Tokio task for each of its tasks.
    pub(super) fn spawns_tasks(&self) -> bool {
        self.main_loop == Loop::Spawned && self.fan_out != FanOut::Reference
    }

    /// Returns whether tasks skip their lease check in storms, and await only `pause`. That is safe
    /// only in loops in which the library cancels the work at its drain deadline.
    pub(super) fn only_pauses(&self) -> bool {
        self.skips_check
            && !matches!(self.main_loop, Loop::Next | Loop::Stream | Loop::BesideNext)
            && !self.spawns_tasks()
    }

    pub(super) fn generate(random: &mut Random) -> Self {
        Self {
            main_loop: random.pick(&[
                Loop::Next,
                Loop::Stream,
                Loop::BesideNext,
                Loop::Run,
                Loop::RunEach,
                Loop::Singleton,
                Loop::Spawned,
                Loop::RunTasks,
                Loop::RunTasks,
            ]),
            fan_out: random.pick(&[FanOut::Reference, FanOut::Arc, FanOut::Clones]),
            long_jobs: random.pick(&[0.0, 0.02, 0.3]),
            failures: random.pick(&[0.0, 0.0, 0.005]),
            broken_workers: random.pick(&[0.0, 0.0, 0.0, 0.3]),
            drains: random.pick(&[0.0, 0.0, 0.05]),
            skips_check: random.chance(0.2),
            has_state: random.chance(0.4),
        }
    }
}
