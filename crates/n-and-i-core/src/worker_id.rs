//! The identity of a worker, shared by both protocols.

use core::fmt;

/// A worker's unique id: a random 128-bit number that is never reused.
///
/// If two workers have the same id, the store cannot tell them apart, and both would own the same
/// tasks. So never use a constant, and never derive the id from a host name or a setting.
///
/// This crate does not generate random numbers. To create an id, call
/// `n_and_i::random_worker_id()`. Alternatively, get 128 random bits from the operating system, for
/// example with the crate `getrandom`, and pass them to [`from_u128`](Self::from_u128).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(u128);

impl WorkerId {
    /// Creates an id from its numeric value.
    pub const fn from_u128(number: u128) -> Self {
        Self(number)
    }

    /// Returns the numeric value.
    pub const fn as_u128(self) -> u128 {
        self.0
    }
}

impl fmt::Display for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for WorkerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkerId({self})")
    }
}
