//! The machines, the demand and the shared dependencies of a case, and the record of what was
//! served.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot;

use super::MINUTE;
use super::case::{Bottleneck, Case, Demand, LASTING, Style, Unit};
use crate::clock::to_f64;
use crate::random::Random;
use crate::server::Incarnation;

pub(super) const TASKS_PER_PARTITION: u16 = 4;

#[derive(Clone)]
pub(super) struct SharedSite(Arc<Mutex<Site>>);

pub(super) struct Site {
    pub(super) case: Case,
    pub(super) now: u64,
    pub(super) hosts: Vec<Host>,
    pub(super) partitions: Vec<Shard>,
    pub(super) loader_down_until: u64,
    /// The factor on all demand.
    pub(super) traffic: f64,
    pub(super) history: Vec<Second>,
    /// A task that began on a worker while it ran on another.
    pub(super) overlap: Option<Key>,
    /// Used only for the demand, so that both runs of a case get the same demand.
    random: Random,
}

/// A partition, and one of its tasks.
pub(super) type Key = (u16, u16);

/// The machine of one process.
pub(super) struct Host {
    pub(super) who: Incarnation,
    pub(super) is_victim: bool,
    pub(super) broken_until: u64,
    pub(super) limit: usize,
    /// The start, the ramp, the final speed and the end of a slowdown.
    pub(super) slowdown: (u64, u64, f64, u64),
    /// Whether the program of [`Style::Program`] waits for its restart.
    pub(super) is_down: bool,
    pub(super) owned: Vec<i32>,
    pub(super) runs: BTreeMap<Key, Attempt>,
}

/// One run of a partition's work, or of a task.
pub(super) struct Attempt {
    pub(super) began: u64,
    /// Dropping it makes the run fail.
    pub(super) alive: Option<oneshot::Sender<()>>,
}

pub(super) struct Shard {
    /// The mean demand, and the demand in this minute. The means add up to one.
    pub(super) mean: f64,
    demand: f64,
    pub(super) failing_until: u64,
    pub(super) has_bad_row: bool,
    /// The latest owner's index, and since when it has been the owner.
    pub(super) owner: Option<(usize, u64)>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Second {
    pub(super) demand: f64,
    pub(super) served: f64,
    /// The most that one worker has served.
    pub(super) busiest: f64,
    pub(super) moves: u32,
    /// How many partitions with demand the victims of events own.
    pub(super) on_victims: usize,
    /// The fraction of the mean demand that these partitions have.
    pub(super) victims_share: f64,
    /// The greatest number of partitions on one worker.
    pub(super) most_owned: usize,
    /// How many workers own no partition.
    pub(super) without_work: usize,
    /// What the plans of this second have moved, and why.
    pub(super) planned: Vec<String>,
    /// How many workers a plan of this second reports as slow.
    pub(super) slow: usize,
}

impl SharedSite {
    pub(super) fn new(case: &Case) -> Self {
        let mut random = Random::new(!case.seed);
        let mut means: Vec<_> = (0..case.partitions).map(|rank| mean(case.demand, rank)).collect();
        // Shuffle the demands, except that partition 0 stays the busiest.
        for index in 2..means.len() {
            means.swap(index, 1 + random.index(index));
        }
        let total: f64 = means.iter().sum();
        let partitions = means.iter().map(|mean| Shard {
            mean: mean / total,
            demand: 0.0,
            failing_until: 0,
            has_bad_row: false,
            owner: None,
        });
        Self(Arc::new(Mutex::new(Site {
            case: case.clone(),
            now: 0,
            hosts: Vec::new(),
            partitions: partitions.collect(),
            loader_down_until: 0,
            traffic: 1.0,
            history: vec![Second::default()],
            overlap: None,
            random,
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Site> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn mean(demand: Demand, rank: u16) -> f64 {
    match demand {
        Demand::Even => 1.0,
        Demand::Skewed => 1.0 / f64::from(rank + 4),
        Demand::Sparse => f64::from(rank.is_multiple_of(8)),
    }
}

impl Site {
    pub(super) fn add_host(&mut self, who: Incarnation, warm_up: u64) -> usize {
        let speed = if self.hosts.is_empty() { self.case.first_speed } else { 1.0 };
        self.hosts.push(Host {
            who,
            is_victim: speed < 1.0,
            broken_until: self.now + warm_up,
            limit: self.case.limit,
            slowdown: (0, 0, speed, LASTING),
            is_down: false,
            owned: Vec::new(),
            runs: BTreeMap::new(),
        });
        self.hosts.len() - 1
    }

    /// Starts the history's entries up to `now`.
    pub(super) fn advance(&mut self, now: u64) {
        while self.now < now {
            if self.now.is_multiple_of(MINUTE) {
                self.draw_demand();
            }
            self.now += 1;
            let demand = self.partitions.iter().map(|shard| shard.demand).sum();
            self.history.push(Second { demand, ..Second::default() });
        }
    }

    fn draw_demand(&mut self) {
        let noise = if self.now + 90 * MINUTE < self.case.length { self.case.noise } else { 0.0 };
        for (index, shard) in self.partitions.iter_mut().enumerate() {
            let factor = 1.0 + noise * (self.random.exponential(1.0) - 1.0);
            let recorded = self
                .case
                .recording
                .as_ref()
                .map(|recording| recording.load(index, self.now / MINUTE));
            shard.demand = recorded.unwrap_or(shard.mean * factor * self.traffic);
        }
    }

    pub(super) fn begin(&mut self, host: usize, key: Key) -> oneshot::Receiver<()> {
        if self.hosts.iter().any(|other| other.runs.contains_key(&key)) {
            self.overlap = Some(key);
        }
        let (alive, failure) = oneshot::channel();
        let fails_at_once = self.case.fails_after == 0
            && self.case.style != Style::Program
            && self.is_doomed(host, key.0);
        let alive = if fails_at_once { None } else { Some(alive) };
        self.hosts[host].runs.insert(key, Attempt { began: self.now, alive });
        failure
    }

    pub(super) fn load_fails(&self, host: usize, partitions: &[i32]) -> bool {
        self.now < self.loader_down_until
            || self.now < self.hosts[host].broken_until
            || partitions.iter().any(|number| self.shard(*number).has_bad_row)
    }

    pub(super) fn shard(&self, number: i32) -> &Shard {
        &self.partitions[usize::try_from(number).unwrap()]
    }

    /// Returns whether the partition's work cannot succeed on this host.
    pub(super) fn is_doomed(&self, host: usize, partition: u16) -> bool {
        let host = &self.hosts[host];
        let shard = &self.partitions[usize::from(partition)];
        shard.mean > 0.0
            && (self.now < host.broken_until.max(shard.failing_until)
                || host.owned.len() > host.limit)
    }

    /// Returns whether a host's program has a partition that makes it crash.
    pub(super) fn is_poisoned(&self, host: usize) -> bool {
        self.hosts[host].runs.keys().any(|(partition, _)| self.is_doomed(host, *partition))
    }

    /// Runs a second of a host's work. Returns the loads to record.
    pub(super) fn work(&mut self, host: usize, owned: Vec<i32>) -> Vec<(u16, f64)> {
        self.set_owned(host, owned);
        let working = if self.case.style == Style::Program {
            let is_up = !self.hosts[host].is_down && !self.is_poisoned(host);
            self.hosts[host].runs.keys().filter(|_| is_up).map(|key| key.0).collect()
        } else {
            self.fail_doomed(host)
        };
        let tasks = if self.case.style == Style::RunTasks { TASKS_PER_PARTITION } else { 1 };
        let demand =
            |partition: u16| self.partitions[usize::from(partition)].demand / f64::from(tasks);
        let speed = self.speed(host);
        let fraction = match self.case.bottleneck {
            Bottleneck::Latency => speed,
            Bottleneck::Capacity(shares) => {
                let needed: f64 = working
                    .iter()
                    .map(|partition| demand(*partition) * self.cost(*partition))
                    .sum();
                (speed * shares / to_f64(self.case.workers as u64) / needed.max(1e-9)).min(1.0)
            }
        };
        let served: f64 = working.iter().map(|partition| demand(*partition) * fraction).sum();
        let loads = working.iter().filter(|_| served > 0.0).filter_map(|&partition| {
            let done = demand(partition) * fraction;
            match self.case.unit {
                Unit::Nothing => None,
                Unit::ItemsDone => Some((partition, done)),
                Unit::TimeSpent => Some((partition, done * self.cost(partition) / speed)),
            }
        });
        let loads = loads.collect();
        let second = self.history.last_mut().unwrap();
        second.served += served;
        second.busiest = second.busiest.max(served);
        loads
    }

    fn set_owned(&mut self, host: usize, owned: Vec<i32>) {
        let second = self.history.last_mut().unwrap();
        let is_victim = self.hosts[host].is_victim;
        for number in &owned {
            let shard = &mut self.partitions[usize::try_from(*number).unwrap()];
            if shard.owner.is_none_or(|(owner, _)| owner != host) {
                shard.owner = Some((host, self.now));
                second.moves += 1;
            }
            second.on_victims += usize::from(is_victim && shard.mean > 0.0);
            second.victims_share += if is_victim { shard.mean } else { 0.0 };
        }
        second.most_owned = second.most_owned.max(owned.len());
        second.without_work += usize::from(owned.is_empty());
        self.hosts[host].owned = owned;
    }

    /// Fails the runs whose time has come. Returns the partition of each healthy run.
    fn fail_doomed(&mut self, host: usize) -> Vec<u16> {
        let mut runs = std::mem::take(&mut self.hosts[host].runs);
        let mut healthy = Vec::new();
        for (&(partition, _), run) in &mut runs {
            if !self.is_doomed(host, partition) {
                healthy.push(partition);
            } else if self.now >= run.began + self.case.fails_after {
                run.alive = None;
            }
        }
        self.hosts[host].runs = runs;
        healthy
    }

    fn speed(&self, host: usize) -> f64 {
        let (start, ramp, speed, end) = self.hosts[host].slowdown;
        let progress = (to_f64(self.now - start + 1) / to_f64(ramp + 1)).min(1.0);
        if self.now < end { 1.0 - progress * (1.0 - speed) } else { 1.0 }
    }

    fn cost(&self, partition: u16) -> f64 {
        let since =
            self.partitions[usize::from(partition)].owner.map_or(self.now, |(_, since)| since);
        if self.case.has_cold_caches && self.now < since + 5 * MINUTE { 3.0 } else { 1.0 }
    }
}
