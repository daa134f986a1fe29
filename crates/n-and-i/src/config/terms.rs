//! The parameters that all workers of a group must agree on.

use std::fmt;
use std::time::Duration;

use n_and_i_core::partitions;

/// The group's parameters, which all workers must agree on: the interval and the partition count.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[doc(alias = "parameters")]
pub struct Terms {
    interval_millis: u32,
    partitions: Option<i32>,
}

impl Terms {
    /// Creates the parameters. The interval is truncated to milliseconds, and `partitions` is
    /// `None` for pairs.
    pub fn new(interval: Duration, partitions: Option<i32>) -> Self {
        let interval_millis = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
        Self { interval_millis, partitions }
    }

    /// The interval length.
    pub fn interval(self) -> Duration {
        Duration::from_millis(self.interval_millis())
    }

    /// The interval length in milliseconds.
    pub fn interval_millis(self) -> u64 {
        self.interval_millis.into()
    }

    /// The partition count, or `None` if the group shares by pairs.
    pub fn partitions(self) -> Option<i32> {
        self.partitions
    }
}

/// Converts to the equivalent type in `n-and-i-core`, which a [`Table`](partitions::Table) or a
/// [`Machine`](partitions::Machine) takes. That type represents a group with pairs by a partition
/// count of 0.
impl From<Terms> for partitions::Terms {
    fn from(terms: Terms) -> Self {
        let Terms { interval_millis, partitions } = terms;
        Self { interval_millis, partitions: partitions.map_or(0, i32::unsigned_abs) }
    }
}

/// `pairs at an interval of 5s`, or `256 partitions at an interval of 5s`.
impl fmt::Display for Terms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.partitions {
            Some(count) => write!(f, "{count} partitions")?,
            None => f.write_str("pairs")?,
        }
        write!(f, " at an interval of {:?}", self.interval())
    }
}

/// Workers that the registry rejects because their parameters differ from the group's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias = "rejected")]
pub struct Refused {
    /// The number of rejected workers.
    pub workers: u32,
    /// The parameters of one rejected worker.
    pub terms: Terms,
}
