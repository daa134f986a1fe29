//! A group's parameters: the interval and the partition count.

use core::fmt;
use core::time::Duration;

use crate::timing::Timing;

/// The group's parameters, on which all of its workers must agree.
#[doc(alias = "parameters")]
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Terms {
    /// The interval `T` in milliseconds, from which all timing derives. A lease lasts two
    /// intervals.
    pub interval_millis: u32,
    /// The number of partitions, at most 65,536. This is 0 if the group uses pairs instead of
    /// partitions.
    pub partitions: u32,
}

impl Terms {
    /// Partitions are numbered with 16 bits.
    pub(super) const MAX_PARTITIONS: u32 = 1 << 16;

    /// Validates an interval and a partition count.
    ///
    /// # Errors
    /// If the interval is not a number of whole milliseconds, from 1 ms to
    /// [`Timing::MAX_INTERVAL`], or the number of partitions is not from 1 to 65,536.
    pub fn new(interval: Duration, partitions: u32) -> Result<Self, InvalidTerms> {
        let millis = u32::try_from(interval.as_millis()).unwrap_or(0);
        if Duration::from_millis(millis.into()) != interval
            || interval.is_zero()
            || interval > Timing::MAX_INTERVAL
        {
            return Err(InvalidTerms::Interval(interval));
        }
        if !(1..=Self::MAX_PARTITIONS).contains(&partitions) {
            return Err(InvalidTerms::Partitions(partitions));
        }
        Ok(Self { interval_millis: millis, partitions })
    }

    /// Returns the interval in microseconds, the unit of the registry's clock.
    pub(crate) const fn interval_micros(self) -> u64 {
        self.interval_millis as u64 * 1_000
    }
}

/// A parameter of [`Terms::new`] is out of range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum InvalidTerms {
    /// The interval.
    Interval(Duration),
    /// The number of partitions.
    Partitions(u32),
}

impl fmt::Display for InvalidTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Interval(interval) => write!(
                f,
                "interval is {interval:?}, must be from 1 ms to {:?} in whole milliseconds",
                Timing::MAX_INTERVAL
            ),
            Self::Partitions(count) => write!(f, "partitions is {count}, must be from 1 to 65536"),
        }
    }
}

impl core::error::Error for InvalidTerms {}
