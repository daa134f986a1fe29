//! The sizes and the triggers of one run.
//!
//! A real pool does hundreds of queries a second. Here it does ten, and the traffic and the keys
//! are scaled down with it, so that a run takes only thousands of calls. Times are whole seconds
//! since the start of the run, unless they are a `Duration`.

use std::ops::Range;
use std::time::Duration;

use n_and_i::{Config, Partitions};

use super::Key;
use crate::random::Random;

/// Divides evenly among the workers of any case.
pub(super) const PARTITIONS: i32 = 6;
/// The key that gets an update every second, and whose row [`Trigger::LockedRow`] locks.
pub(super) const HOT_KEY: Key = 0;
/// When the group has formed, and the clients begin to read each key once.
pub(super) const WARM_UP_BEGINS: u64 = 30;
/// How many keys per second and worker they read, which the database can keep up with.
pub(super) const WARM_UP_RATE: u16 = 7;
/// For how long the usual traffic runs before the first trigger.
const STEADY: u64 = 10;
/// The time between the replacements of two workers in a deployment.
pub(super) const ROLLOUT_STEP: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Trigger {
    /// Each worker is replaced gracefully, by one that has no key in memory.
    Deployment,
    /// The lease store refuses all requests, until every worker has dropped its keys.
    StoreOutage,
    /// Queries take ten times as long.
    SlowQueries,
    /// No query ends.
    HangingQueries,
    /// A forgotten session locks the row of [`HOT_KEY`].
    LockedRow,
    /// The traffic doubles, and most of it is updates.
    Burst,
}

impl Trigger {
    /// The triggers that can last longest come last, because a quick search has only a few seeds.
    pub(super) const ALL: [Self; 6] = [
        Self::Deployment,
        Self::StoreOutage,
        Self::Burst,
        Self::LockedRow,
        Self::HangingQueries,
        Self::SlowQueries,
    ];

    /// Returns the name under which the search counts a recovery from this trigger.
    pub(super) fn recovery(self) -> &'static str {
        match self {
            Self::Deployment => "recoveries from a deployment",
            Self::StoreOutage => "recoveries from an outage of the lease store",
            Self::SlowQueries => "recoveries from slow queries",
            Self::HangingQueries => "recoveries from hanging queries",
            Self::LockedRow => "recoveries from a locked row",
            Self::Burst => "recoveries from a burst",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) seed: u64,
    pub(super) workers: u16,
    pub(super) keys: Key,
    /// The size of each worker's pool.
    pub(super) connections: usize,
    /// The mean time for which a query occupies its connection.
    pub(super) query_cost: Duration,
    pub(super) storage_timeout: Duration,
    /// How long a client waits before it cancels its call.
    pub(super) patience: Duration,
    /// Whether the storage implements `load_many`.
    pub(super) shares_loads: bool,
    pub(super) balances_load: bool,
    /// False only in the broken variant, which starts every storage call at once.
    pub(super) limits_calls: bool,
    /// When the usual traffic begins.
    pub(super) warm_at: u64,
    /// The triggers, each with the time that it lasts. The first begins first.
    pub(super) triggers: Vec<(Trigger, Range<u64>)>,
}

impl Case {
    /// Generates a case. Consecutive seeds take turns at the first trigger.
    pub(super) fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let workers = random.pick(&[1, 2, 2, 3]);
        let connections: u8 = random.pick(&[6, 10, 10]);
        let timeout: u16 = random.pick(&[5, 5, 10]);
        // An overload feeds itself only if there are many more keys than a pool can load within
        // one timeout.
        let keys_per_worker = 50 * timeout;
        let mut case = Self {
            seed,
            workers,
            keys: workers * keys_per_worker,
            connections: connections.into(),
            query_cost: Duration::from_millis(100) * connections.into(),
            storage_timeout: Duration::from_secs(timeout.into()),
            patience: Duration::from_secs(random.pick(&[6, 30])),
            shares_loads: random.chance(0.4),
            balances_load: random.chance(0.3),
            limits_calls: true,
            warm_at: WARM_UP_BEGINS + u64::from(keys_per_worker / WARM_UP_RATE) + 3,
            triggers: Vec::new(),
        };
        let turn = usize::try_from(seed.saturating_sub(1)).unwrap();
        let first = Trigger::ALL[turn % Trigger::ALL.len()];
        case.add(first, case.warm_at + STEADY, &mut random);
        let second = random.pick(&Trigger::ALL);
        if second != first && random.chance(0.3) {
            case.add(second, case.warm_at + STEADY + random.between(0, 40), &mut random);
        }
        case
    }

    fn add(&mut self, trigger: Trigger, begins: u64, random: &mut Random) {
        let timeout = self.storage_timeout.as_secs();
        let lasts = match trigger {
            Trigger::Deployment => ROLLOUT_STEP * u64::from(self.workers),
            Trigger::StoreOutage => 20,
            Trigger::Burst => 3 * timeout,
            // Only a failed save discards a value, so it takes long until most keys are cold.
            Trigger::SlowQueries | Trigger::HangingQueries => random.pick(&[4, 30]) * timeout,
            // Long enough for one timeout after another to strand every connection of a pool.
            Trigger::LockedRow => (self.connections as u64 + 4) * (timeout + 3),
        };
        self.triggers.push((trigger, begins..begins + lasts));
    }

    pub(super) fn config(&self) -> Config<Partitions> {
        let config = Config::new("service", Duration::from_secs(5)).unwrap();
        let config = config.with_partitions(PARTITIONS).unwrap();
        if self.balances_load { config.with_load_balancing() } else { config }
    }

    /// Returns the period of a trigger, if it lasts at `second`.
    pub(super) fn period(&self, trigger: Trigger, second: u64) -> Option<Range<u64>> {
        let (_, period) = self.triggers.iter().find(|(kind, _)| *kind == trigger)?;
        if period.contains(&second) { Some(period.clone()) } else { None }
    }

    pub(super) fn has(&self, trigger: Trigger, second: u64) -> bool {
        self.period(trigger, second).is_some()
    }

    /// Returns whether the database is so slow at some time that no query may succeed.
    pub(super) fn breaks_database(&self) -> bool {
        let mut triggers = self.triggers.iter().map(|(trigger, _)| trigger);
        triggers.any(|trigger| matches!(trigger, Trigger::SlowQueries | Trigger::HangingQueries))
    }

    /// Returns the time from the start of the first trigger to the end of the last.
    pub(super) fn disturbed(&self) -> Range<u64> {
        let ends = self.triggers.iter().map(|(_, period)| period.end);
        self.triggers[0].1.start..ends.max().expect("a case has a trigger")
    }
}
