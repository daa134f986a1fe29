//! The identity of a worker, shared by both protocols.

use core::fmt;

/// A worker's unique id: a random 128-bit number that is never reused.
///
/// The store cannot tell two workers with one id apart, and both would own the same tasks. So never
/// use a constant, and never derive the id from a host name or a setting. This crate has no random
/// numbers: call `n_and_i::random_worker_id()`, or pass 128 bits from the operating system, such as
/// those of the crate `getrandom`, to [`from_u128`](Self::from_u128).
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
