//! The configuration that a deployment rolls out, and the operations that change it.

use std::fmt;
use std::time::Duration;

use super::profile::Consumer;
use crate::random::Random;

/// One version of the service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    pub(super) version: u32,
    pub(super) replicas: usize,
    /// How many workers each process runs.
    pub(super) workers: usize,
    pub(super) interval: Duration,
    /// `None` shares by pairs.
    pub(super) partitions: Option<i32>,
    pub(super) standby: Option<Duration>,
    pub(super) time_to_finish: Option<Duration>,
    pub(super) server: usize,
    pub(super) moved_from: Option<usize>,
    pub(super) balancing: Balancing,
    pub(super) is_limited: bool,
    pub(super) consumer: Consumer,
}

/// How a release divides partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Balancing {
    ByCount,
    /// By load. Each worker gets a random weight.
    ByLoad,
}

/// An operation's name, and a function that turns a copy of the current release into the next one.
/// The function's second argument is the previous release.
pub(super) type Operation = (&'static str, fn(&mut Release, &Release, &mut Random));

pub(super) const OPERATIONS: &[Operation] = &[
    ("rolling restart", |_, _, _| {}),
    ("new consumer", |next, _, random| next.consumer = Consumer::generate(random)),
    ("scale", |next, _, random| next.replicas = 1 + random.index(6)),
    ("new interval", |next, _, random| next.interval = interval(random)),
    ("new partition count", |next, _, random| next.partitions = partitions(random)),
    ("load balancing on", |next, _, _| next.balancing = Balancing::ByLoad),
    ("load balancing off", |next, _, _| next.balancing = Balancing::ByCount),
    ("limit on or off", |next, _, _| next.is_limited = !next.is_limited),
    ("rollback", |next, previous, _| *next = *previous),
    ("next step of a move", |next, _, _| {
        if next.moved_from.take().is_none() {
            next.switch_server();
        }
    }),
    ("move back", |next, _, _| next.switch_server()),
    ("move to the same server", |next, _, _| next.moved_from = Some(next.server)),
];

impl Release {
    pub(super) fn generate(replicas: usize, random: &mut Random) -> Self {
        Self {
            version: 0,
            replicas,
            workers: random.pick(&[1, 1, 1, 2]),
            interval: interval(random),
            partitions: partitions(random),
            standby: random.pick(&[None, None, Some(0), Some(120)]).map(Duration::from_secs),
            time_to_finish: random
                .pick(&[None, None, Some(0), Some(3), Some(30)])
                .map(Duration::from_secs),
            server: 0,
            moved_from: None,
            balancing: random.pick(&[Balancing::ByCount, Balancing::ByLoad, Balancing::ByLoad]),
            consumer: Consumer::generate(random),
            is_limited: random.chance(0.25),
        }
    }

    /// Returns the most partitions that a worker may own, if the release has a limit. The limit
    /// leaves room for all partitions only while all processes run.
    ///
    /// It assumes one worker per process, because a process keeps running after an error has ended
    /// one of its two workers.
    pub(super) fn max_partitions(&self) -> Option<u32> {
        let replicas = u32::try_from(self.replicas).expect("a group is small");
        if !self.is_limited {
            return None;
        }
        Some(self.partitions?.unsigned_abs().div_ceil(replicas))
    }

    pub(super) fn uses(&self, server: usize) -> bool {
        self.server == server || self.moved_from == Some(server)
    }

    /// Whether the two may run side by side. Without a common server, nothing can coordinate them.
    pub(super) fn shares_a_server_with(&self, other: &Self) -> bool {
        self.uses(other.server) || other.uses(self.server)
    }

    fn switch_server(&mut self) {
        self.moved_from = Some(self.server);
        self.server = 1 - self.server;
    }
}

fn interval(random: &mut Random) -> Duration {
    Duration::from_millis(random.pick(&[1_000, 2_000, 2_000, 5_000, 5_000, 8_000]))
}

fn partitions(random: &mut Random) -> Option<i32> {
    random.pick(&[None, Some(1), Some(2), Some(3), Some(4), Some(9)])
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.partitions {
            Some(count) => write!(f, "{count} partitions {:?}", self.balancing)?,
            None => f.write_str("pairs")?,
        }
        if let Some(max) = self.max_partitions() {
            write!(f, ", at most {max}")?;
        }
        write!(f, ", {:?}, {:?}, server {}", self.interval, self.consumer.main_loop, self.server)?;
        self.moved_from.map_or(Ok(()), |old| write!(f, " from {old}"))
    }
}
