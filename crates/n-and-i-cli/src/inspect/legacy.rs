//! Groups that use the deprecated legacy protocol, which derives a worker's partitions from its
//! pair.

pub(super) mod members;
