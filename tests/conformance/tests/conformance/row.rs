//! A fault, and what is expected of whoever meets it.

use std::time::Duration;

use n_and_i::Config;

use crate::subject::{Client, Subject};

/// A fault.
#[derive(Debug)]
pub(crate) struct Row<S> {
    /// What it is called, in the table and in the names of tests.
    pub(crate) name: &'static str,
    /// What is done to the server.
    pub(crate) fault: &'static str,
    /// Starts a server.
    pub(crate) set_up: fn() -> S,
    /// Breaks it.
    pub(crate) break_it: fn(&mut S),
    /// Repairs it.
    pub(crate) repair: fn(&mut S),
    /// Whether the clients are made only once it is broken.
    pub(crate) made_while_broken: bool,
    /// The interval of the group of workers.
    pub(crate) interval: Duration,
    /// The gap of that group, if it is not the usual one.
    pub(crate) gap: Option<f64>,
    /// How many intervals it stays broken, at least.
    pub(crate) lasts: u32,
    /// How many calls are made while it is broken, all at once.
    pub(crate) calls: u32,
    /// Whether the calls tell the server when they will be given up.
    pub(crate) limited: bool,
    /// The norm.
    pub(crate) expected: Expected,
    /// What is expected of partitioned groups, if that differs from what is expected of the client.
    pub(crate) with_partitions: fn(Expected) -> Expected,
    /// Where the norm is not met.
    pub(crate) deviations: Vec<Deviation>,
}

/// What is expected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Expected {
    /// What becomes of the first call that is made while the server is broken, and how many
    /// registrations all calls together come to by the server's own count. Any of these.
    pub(crate) outcomes: &'static [(Class, u32)],
    /// Whether it may be fewer: the server may notice that a client is gone before it executes what
    /// that has sent.
    pub(crate) at_most: bool,
    /// What becomes of the leases of a settled group.
    pub(crate) leases: Leases,
}

/// What a call came to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Class {
    /// It was counted, and the worker knows.
    Succeeds,
    /// An error that says that it was not counted.
    NotExecuted,
    /// An error that says that it may have been counted.
    Unknown,
    /// An error that says that somebody must change something, and that it was not counted.
    Configuration,
    /// No answer within the interval.
    GivenUp,
}

/// What becomes of leases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Leases {
    /// Nobody loses one.
    Kept,
    /// Some may end.
    MayEnd,
    /// All end.
    End,
}

/// Clients that do otherwise.
#[derive(Debug)]
pub(crate) struct Deviation {
    /// Which.
    pub(crate) clients: &'static [Client],
    /// What they do instead.
    pub(crate) expected: Expected,
    /// Why.
    pub(crate) reason: &'static str,
}

/// The interval of groups, unless a row says otherwise.
const INTERVAL: Duration = Duration::from_millis(250);
/// The shortest interval where leases must be kept. They have to outlast a reconnect, which fred
/// delays by up to 200 ms.
pub(crate) const KEPT_INTERVAL: Duration = Duration::from_secs(1);

/// How many intervals faults last at least, unless a row says otherwise.
pub(crate) const USUAL: u32 = 6;

impl<S> Row<S> {
    /// A fault that clients meet after they were used before, with one call.
    pub(crate) fn new(
        name: &'static str,
        fault: &'static str,
        set_up: fn() -> S,
        break_it: fn(&mut S),
        repair: fn(&mut S),
        expected: Expected,
    ) -> Self {
        Self {
            name,
            fault,
            set_up,
            break_it,
            repair,
            made_while_broken: false,
            interval: INTERVAL,
            gap: None,
            lasts: USUAL,
            calls: 1,
            limited: true,
            expected,
            with_partitions: |expected| expected,
            deviations: Vec::new(),
        }
    }

    /// With more calls.
    pub(crate) fn calls(self, calls: u32) -> Self {
        Self { calls, ..self }
    }

    /// With calls that do not tell when they will be given up, as of a worker that does not know
    /// the server's time yet.
    pub(crate) fn unlimited(self) -> Self {
        Self { limited: false, ..self }
    }

    /// With a group of another interval.
    pub(crate) fn interval(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// With a group of another gap.
    pub(crate) fn gap(self, gap: f64) -> Self {
        Self { gap: Some(gap), ..self }
    }

    /// With something else to be expected of partitioned groups.
    pub(crate) fn with_partitions(self, expected: fn(Expected) -> Expected) -> Self {
        Self { with_partitions: expected, ..self }
    }

    /// With a fault that lasts for more intervals.
    pub(crate) fn lasts_intervals(self, lasts: u32) -> Self {
        Self { lasts, ..self }
    }

    /// With clients that never saw the server whole.
    pub(crate) fn made_while_broken(self) -> Self {
        Self { made_while_broken: true, ..self }
    }

    /// With clients that do otherwise.
    pub(crate) fn but(
        mut self,
        clients: &'static [Client],
        expected: Expected,
        reason: &'static str,
    ) -> Self {
        self.deviations.push(Deviation { clients, expected, reason });
        self
    }

    /// The group of workers.
    pub(crate) fn config(&self) -> Config {
        let config = Config::new("workers", self.interval).expect("a good name");
        match self.gap {
            Some(gap) => config.with_gap(gap).expect("a gap"),
            None => config,
        }
    }

    /// What is expected of this subject, and why if that is not the norm.
    pub(crate) fn expected_of(&self, subject: &Subject) -> (Expected, Option<&'static str>) {
        let of = |deviation: &&Deviation| deviation.clients.contains(&subject.client);
        let (expected, reason) = match self.deviations.iter().find(of) {
            Some(deviation) => (deviation.expected, Some(deviation.reason)),
            None => (self.expected, None),
        };
        if !subject.partitioned {
            return (expected, reason);
        }
        ((self.with_partitions)(expected), reason)
    }

    /// Returns the interval of this subject's first attempt.
    pub(crate) fn interval_of(&self, subject: &Subject) -> Duration {
        match self.expected_of(subject).0.leases {
            Leases::Kept => self.interval.max(KEPT_INTERVAL),
            Leases::MayEnd | Leases::End => self.interval,
        }
    }
}

impl Expected {
    /// What is expected, the same as usual but for the first call.
    pub(crate) const fn outcomes(self, outcomes: &'static [(Class, u32)]) -> Self {
        Self { outcomes, ..self }
    }

    /// Whether this is one of the outcomes.
    pub(crate) fn has(&self, class: Class, executions: u32) -> bool {
        let is_enough = |count: u32| executions == count || self.at_most && executions < count;
        self.outcomes.iter().any(|&(expected, count)| expected == class && is_enough(count))
    }

    /// The same but for the leases.
    pub(crate) const fn leases(self, leases: Leases) -> Self {
        Self { leases, ..self }
    }
}
