//! The registry's side of the pairs protocol, in memory. It mirrors the scripts that run in Redis,
//! for `MemoryRegistry` and for simulations.

pub(super) mod counters;
pub(super) mod expiry;
pub(super) mod hand_offs;
mod index_stamps;
