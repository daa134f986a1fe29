//! Finds the owners of partitions through the registry's view of the group. Its answers are hints, never ownership.

mod gateway;

pub use gateway::{Gateway, gateway};
