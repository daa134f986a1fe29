//! The version of a view. Every renewal reports the version.

use core::fmt::{self, Write};

use super::checksum::Checksum;

/// The version of a group's [`View`](super::View).
///
/// The version changes when a partition's owner or the group's size changes, or when a worker
/// [publishes](super::ViewRequest::Publish) a note, such as its address. It stays the same in a
/// stable group, and does not repeat after data loss. It is a digest, so versions cannot be
/// ordered.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ViewVersion(Checksum);

impl ViewVersion {
    /// Computes a version by hashing `state`, a text in which the registry describes its current
    /// state.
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
