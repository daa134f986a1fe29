//! The clients. They send their requests at a fixed pace, even if earlier ones wait or fail.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::Key;
use super::case::{Case, HOT_KEY, PARTITIONS, Trigger, WARM_UP_BEGINS, WARM_UP_RATE};
use crate::random::Random;

/// The clients send a batch of requests in each tick, and the workers fetch them as often.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// The usual number of requests per tick and worker. It is four times what the database can do.
const REQUESTS_PER_TICK: u16 = 10;
const UPDATE_SHARE: f64 = 0.05;
/// The share of the requests that unload their key, as if another program had changed it.
const UNLOAD_SHARE: f64 = 0.005;
/// A request fails if no worker owns its key for this long.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Read,
    Update,
    /// Unloads the key, and then reads it.
    Reload,
}

#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) key: Key,
    pub(super) action: Action,
    sent_at: Duration,
    /// False for a request that cannot succeed, because its row is locked.
    counts: bool,
}

pub(super) struct Clients {
    case: Case,
    next_tick: Duration,
    /// The requests that no worker has fetched yet, by partition.
    unfetched: BTreeMap<i32, Vec<Request>>,
    /// The requests by the second in which they were sent.
    seconds: BTreeMap<u64, Tally>,
    random: Random,
}

impl Clients {
    pub(super) fn new(case: &Case, random: Random) -> Self {
        Self {
            case: case.clone(),
            next_tick: Duration::from_secs(WARM_UP_BEGINS),
            unfetched: BTreeMap::new(),
            seconds: BTreeMap::new(),
            random,
        }
    }

    /// Sends the requests that are due.
    pub(super) fn advance(&mut self, now: Duration) {
        while self.next_tick <= now {
            if self.next_tick.as_secs() >= self.case.warm_at {
                self.send_traffic();
            } else if self.next_tick.subsec_nanos() == 0 {
                self.warm_up();
            }
            self.next_tick += TICK;
        }
    }

    /// Reads the keys whose turn is in this second.
    fn warm_up(&mut self) {
        let count = WARM_UP_RATE * self.case.workers;
        let first = count * Key::try_from(self.next_tick.as_secs() - WARM_UP_BEGINS).unwrap();
        for key in first..self.case.keys.min(first + count) {
            self.send(key, Action::Read);
        }
    }

    fn send_traffic(&mut self) {
        let is_burst = self.case.has(Trigger::Burst, self.next_tick.as_secs());
        let (factor, update_share) = if is_burst { (2, 0.8) } else { (1, UPDATE_SHARE) };
        for _ in 0..factor * REQUESTS_PER_TICK * self.case.workers {
            let key = Key::try_from(self.random.index(self.case.keys.into())).unwrap();
            let action = if self.random.chance(update_share) {
                Action::Update
            } else if self.random.chance(UNLOAD_SHARE) {
                Action::Reload
            } else {
                Action::Read
            };
            self.send(key, action);
        }
        if self.next_tick.subsec_nanos() == 0 {
            self.send(HOT_KEY, Action::Update);
        }
    }

    fn send(&mut self, key: Key, action: Action) {
        let second = self.next_tick.as_secs();
        let counts = key != HOT_KEY || !self.case.has(Trigger::LockedRow, second);
        if counts {
            self.seconds.entry(second).or_default().of(action).sent += 1;
        }
        let request = Request { key, action, sent_at: self.next_tick, counts };
        self.unfetched.entry(i32::from(key) % PARTITIONS).or_default().push(request);
    }

    /// Hands the requests for a partition to its owner.
    pub(super) fn fetch(&mut self, partition: i32) -> Vec<Request> {
        let mut requests = self.unfetched.remove(&partition).unwrap_or_default();
        requests.retain(|request| request.sent_at + ROUTING_TIMEOUT >= self.next_tick);
        requests
    }

    pub(super) fn record_success(&mut self, request: Request) {
        if request.counts {
            let tally = self.seconds.entry(request.sent_at.as_secs()).or_default();
            tally.of(request.action).succeeded += 1;
        }
    }

    /// Returns what has become of the requests that were sent in these seconds.
    pub(super) fn tally(&self, seconds: Range<u64>) -> Tally {
        let mut sum = Tally::default();
        for (_, tally) in self.seconds.range(seconds) {
            sum.reads.add(tally.reads);
            sum.updates.add(tally.updates);
        }
        sum
    }

    /// Returns a line for every five seconds of the usual traffic.
    pub(super) fn history(&self) -> String {
        let starts = (self.case.warm_at..self.next_tick.as_secs()).step_by(5);
        let lines = starts.map(|start| format!("{start:>4} s: {}", self.tally(start..start + 5)));
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Counts reads and updates apart, because the many reads would hide that no update succeeds.
#[derive(Default)]
pub(super) struct Tally {
    reads: Count,
    updates: Count,
}

impl Tally {
    /// Returns whether 99 % of the reads and 99 % of the updates have succeeded.
    pub(super) fn is_healthy(&self) -> bool {
        [self.reads, self.updates].iter().all(|count| 100 * count.succeeded >= 99 * count.sent)
    }

    fn of(&mut self, action: Action) -> &mut Count {
        if action == Action::Update { &mut self.updates } else { &mut self.reads }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reads, updates } = self;
        write!(f, "{} of {} reads and ", reads.succeeded, reads.sent)?;
        write!(f, "{} of {} updates succeed", updates.succeeded, updates.sent)
    }
}

#[derive(Clone, Copy, Default)]
struct Count {
    sent: u32,
    succeeded: u32,
}

impl Count {
    fn add(&mut self, other: Self) {
        self.sent += other.sent;
        self.succeeded += other.succeeded;
    }
}
