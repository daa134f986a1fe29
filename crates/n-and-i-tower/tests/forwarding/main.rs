//! The layer between workers of one process. `decisions` runs in virtual time, and the others on real connections.

mod decisions;
mod group;
mod protocols;
mod retries;
mod servers;
