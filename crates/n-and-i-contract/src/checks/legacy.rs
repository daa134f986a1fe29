//! Additional checks for the deprecated legacy protocol, which derives partitions from indices.

pub(super) mod places;
