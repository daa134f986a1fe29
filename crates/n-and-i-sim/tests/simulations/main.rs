//! Simulated groups under faults, and the simulator itself as its users call it.

mod draining;
mod embedding;
mod ends;
mod membership;
mod partitions;
mod promise;
mod rehearsal;
mod server_clock;
mod settling;
mod shrinking;
mod support;
mod timeline;
