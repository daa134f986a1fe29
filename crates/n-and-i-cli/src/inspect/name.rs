//! The name of a group that was found in a store.

use std::fmt;

use serde::Serialize;

/// A group's prefix and name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(super) struct GroupName {
    pub(super) prefix: String,
    pub(super) group: String,
}

impl GroupName {
    /// Parses a tag such as `prod:{feeds}`.
    pub(super) fn of_tag(tag: &str) -> Option<Self> {
        let (prefix, name) = tag.strip_suffix('}')?.split_once('{')?;
        // A group's name cannot contain braces, so this key does not belong to a group. Workers
        // create such keys to test whether two registries use the same store.
        if name.contains(['{', '}']) {
            return None;
        }
        Some(Self { prefix: prefix.to_owned(), group: name.to_owned() })
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.group)?;
        if self.prefix.is_empty() { Ok(()) } else { write!(f, ", prefix {}", self.prefix) }
    }
}
