//! A service, and what happens to it. Times are in seconds.

use super::recording::Recording;
use super::{HOUR, MINUTE};

/// The duration of a fault that never ends.
pub(super) const LASTING: u64 = 1_000 * HOUR;

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) workers: usize,
    pub(super) partitions: u16,
    pub(super) interval_millis: u64,
    pub(super) length: u64,
    pub(super) style: Style,
    pub(super) demand: Demand,
    /// How much each partition's demand varies from minute to minute, as a fraction. It is steady
    /// for the last 90 minutes.
    pub(super) noise: f64,
    /// Replaces the demand: each partition's load in each minute.
    pub(super) recording: Option<Recording>,
    pub(super) unit: Unit,
    pub(super) bottleneck: Bottleneck,
    /// All work fails on a worker that owns more partitions.
    pub(super) limit: usize,
    /// Whether the workers are configured with that limit.
    pub(super) knows_limit: bool,
    /// Whether a partition costs three times as much for its first five minutes on a worker.
    pub(super) has_cold_caches: bool,
    /// The speed of the first worker, from its start.
    pub(super) first_speed: f64,
    /// How long a run lasts before it fails, as with a timeout.
    pub(super) fails_after: u64,
    pub(super) events: Vec<(u64, Event)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Style {
    RunEach,
    /// `run_tasks`, with four tasks in each partition that has demand, and a period of 30 s.
    RunTasks,
    /// One program serves all partitions and crashes as a whole, as under `exec --json-lines`.
    Program,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Demand {
    Even,
    /// The `k`-th busiest partition has a demand in proportion to `1 / (k + 3)`.
    Skewed,
    /// One partition in eight has any work. The others never fail.
    Sparse,
}

/// What the work records as its load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unit {
    Nothing,
    ItemsDone,
    TimeSpent,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Bottleneck {
    /// A worker's partitions share its capacity, which is this multiple of the demand per worker.
    /// If they need more, they all fall behind in proportion.
    Capacity(f64),
    /// Each partition waits for its own requests, so its throughput follows the worker's speed.
    Latency,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// All work on a worker fails, including its loads of tasks.
    Break {
        victim: Victim,
        lasts: u64,
    },
    /// A worker's speed falls evenly to `speed` within `ramp`. A speed of zero is a hang.
    Slow {
        victim: Victim,
        speed: f64,
        ramp: u64,
        lasts: u64,
    },
    /// All work on a worker fails while it owns more than `limit` partitions.
    Shrink {
        victim: Victim,
        limit: usize,
    },
    /// Every `every`-th partition fails on all workers.
    Outage {
        every: usize,
        lasts: u64,
    },
    /// One partition fails on all workers.
    BadInput(u16),
    /// Every load of tasks fails, but running tasks do not.
    LoaderDown {
        lasts: u64,
    },
    /// Every load of tasks that covers this partition fails.
    BadRow(u16),
    /// The demand of all partitions is multiplied.
    Traffic(f64),
    Crash(Victim),
    Add(usize),
    /// Replaces a worker every 20 s. The work of each new worker fails for its first `warm_up`
    /// seconds.
    RollingUpdate {
        warm_up: u64,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Victim {
    /// The owner of the busiest partition, so that both runs of a case lose comparable work.
    Busiest,
    /// The n-th of the other workers.
    Other(usize),
    /// The n-th of the running workers, whatever it owns. The count wraps around.
    Nth(usize),
}

impl Case {
    /// When the group has settled and knows its loads. Most events happen at this time.
    pub(super) const SETTLED: u64 = 20 * MINUTE;

    /// Returns a case without events, whose workers record the items that they have done as their
    /// load.
    pub(super) fn new(workers: usize, partitions: u16) -> Self {
        Self {
            seed: 1,
            workers,
            partitions,
            interval_millis: 5_000,
            length: Self::SETTLED + 2 * HOUR,
            style: Style::RunEach,
            demand: Demand::Even,
            noise: 0.0,
            recording: None,
            unit: Unit::ItemsDone,
            bottleneck: Bottleneck::Latency,
            limit: usize::MAX,
            knows_limit: false,
            has_cold_caches: false,
            first_speed: 1.0,
            fails_after: 0,
            events: Vec::new(),
        }
    }

    /// Adds an event at `delay` after the group has settled.
    pub(super) fn then(mut self, delay: u64, event: Event) -> Self {
        self.events.push((Self::SETTLED + delay, event));
        self
    }

    /// Adds an event at `delay` after the group has settled, and then every `period` until `end`.
    pub(super) fn recurring(mut self, delay: u64, period: u64, end: u64, event: Event) -> Self {
        let times = (Self::SETTLED + delay..end).step_by(period.try_into().unwrap());
        self.events.extend(times.map(|time| (time, event)));
        self
    }

    /// Returns how many partitions each worker has at the start if they share by count, rounded up.
    pub(super) fn share(&self) -> usize {
        usize::from(self.partitions).div_ceil(self.workers)
    }

    /// Returns how many of the events match.
    pub(super) fn count_events(&self, matches: impl Fn(&Event) -> bool) -> usize {
        self.events.iter().filter(|(_, event)| matches(event)).count()
    }
}
