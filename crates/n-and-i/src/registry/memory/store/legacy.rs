//! Deprecated: the in-memory registry's side of the [legacy protocol](crate::legacy), in which a
//! worker computes its partitions from its index.

pub(super) mod places;
