//! Groups that use pairs.

mod analysis;
pub(super) mod counters;
