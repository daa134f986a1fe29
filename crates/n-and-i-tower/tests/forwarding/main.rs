//! The layer between workers of one process. `decisions`, `mistakes` and most of `waiting` run in
//! virtual time, and the others on real connections.

mod decisions;
mod group;
mod identity;
mod keyed;
mod leaks;
mod limits;
mod mesh;
mod mistakes;
mod protocols;
mod retries;
mod servers;
mod transport;
mod waiting;
