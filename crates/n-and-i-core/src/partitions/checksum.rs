//! A checksum of text that is the same on every platform and in every release.

use core::fmt::{self, Write};

/// An FNV-1a hash, which detects any change of a single byte.
///
/// It is used to detect corruption of the stored lease table, and to compute a `ViewVersion` from
/// the table's state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Checksum(u64);

impl Checksum {
    /// The checksum of the empty string, which FNV calls the offset basis.
    pub(super) const EMPTY: Self = Self(0xcbf2_9ce4_8422_2325);
    const FNV_PRIME: u64 = 0x0100_0000_01b3;

    /// Returns the checksum of the text so far, followed by `text`.
    pub(super) fn add(self, text: &str) -> Self {
        let add = |sum: u64, byte| (sum ^ u64::from(byte)).wrapping_mul(Self::FNV_PRIME);
        Self(text.bytes().fold(self.0, add))
    }
}

impl Write for Checksum {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        *self = self.add(text);
        Ok(())
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
