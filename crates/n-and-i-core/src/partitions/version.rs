//! The version of a view. Every renewal reports the version.

use core::fmt::{self, Write};

use super::checksum::Checksum;

/// A digest that changes when a partition's owner or the group's size changes, or a worker
/// [publishes](super::ViewRequest::Publish) a note, such as its address.
///
/// It is constant in a stable group, and does not repeat after data loss. Versions have no order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ViewVersion(Checksum);

impl ViewVersion {
    /// Returns the version that the PostgreSQL adapter puts into renewals if the database's schema
    /// is too old to offer views, load balancing or operators' commands.
    ///
    /// No view has this version. So a worker that needs a view keeps asking for it. Its requests
    /// fail, which shows the operator the problem, and succeed as soon as the schema is upgraded.
    #[doc(hidden)]
    pub fn outdated_schema() -> Self {
        Self::of("outdated schema")
    }

    /// Returns the digest of a registry's description of its state.
    pub fn of(state: impl fmt::Display) -> Self {
        let mut sum = Checksum::EMPTY;
        // Writing to a checksum cannot fail.
        let _ = write!(sum, "{state}");
        Self(sum)
    }
}

/// Formats as 16 hexadecimal digits.
impl fmt::Display for ViewVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
