//! The key by which a registry recognizes a repeated registration.

use std::fmt;

use super::error::RegistrationError;
use super::random::random;

/// Makes the registrations of one worker with pairs safe to repeat.
///
/// A worker with pairs registers once per interval to be counted. A retry after a lost reply could
/// count it twice, which would pause the group. A registry that [recognizes
/// repeats](crate::PairStore::recognizes_repeats) counts a key once per interval, and answers a
/// repeat with the same index. Create one key for each [`Machine`](n_and_i_core::Machine), and
/// [send it](crate::Request::with_idempotency_key) with all of that machine's registrations.
///
/// **Two workers with the same key get the same index, and own the same tasks.**
///
/// Processes that are restored from the same memory snapshot also have the same key. If your
/// processes can be restored in this way, check after each reply whether the `Machine` has a lease,
/// and create a new key if it has none. Each restored process then gets its own key once the lease
/// that it was restored with has ended. Until then, the processes own the same tasks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IdempotencyKey([u8; 16]);

impl IdempotencyKey {
    /// Creates a key from the operating system's random numbers.
    ///
    /// # Errors
    /// If the operating system provides none.
    pub fn random() -> Result<Self, RegistrationError> {
        random().map(Self::from_u128)
    }

    /// Creates the key with this value, for simulations. No other worker may use the value.
    pub const fn from_u128(value: u128) -> Self {
        Self(value.to_be_bytes())
    }

    /// Returns the key's value.
    pub const fn as_u128(self) -> u128 {
        u128::from_be_bytes(self.0)
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.as_u128())
    }
}

impl fmt::Debug for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IdempotencyKey({self})")
    }
}
