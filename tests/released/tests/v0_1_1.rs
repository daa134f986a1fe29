//! What `e2be5b0` offered, stored and sent works with the current code. The workers with partitions
//! and load balancing are tested in `balancing.rs`.

mod format_4;
mod forwarding_header;
pub(crate) mod programs;
mod replica;
mod rolling_update;
mod virtual_time;

/// The binary with that release's programs, built with the current crates.
pub(crate) const PROGRAMS: &str = env!("CARGO_BIN_EXE_programs-e2be5b0");
