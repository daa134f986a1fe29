//! Placement in virtual time, with the real table, notes and machines.

mod events;
mod failing;
mod faults;
mod group;
mod idle;
mod restarts;
mod slowdown;
mod spread;
