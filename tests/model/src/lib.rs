//! An exhaustive check of small groups: `stateright` tries every combination of a few faults.
//!
//! The workers are real [`Machine`](n_and_i_core::Machine)s, and the registry is the real
//! [`Store`](n_and_i::store::Store). Only time, the network and the faults are modelled. A
//! [`Setup`] says which faults may happen, and how many. [`check`] explores the [`LeaseModel`] of a
//! setup, and prints how many states it has. [`check_leases`] does the same for the partitions
//! protocol.
//!
//! Time jumps from event to event, which misses no behaviour:
//!
//! - Data loss and clock steps show only at the next registration that the server executes. So the
//!   model tries each server fault just before each execution.
//! - A crash, a stop or a stall changes only which of its own events a worker still handles, and
//!   when. So the model tries each worker fault at each of that worker's events.
//!
//! The length of a delay or a stall does matter. The setup lists the lengths to try. They are
//! chosen to end before, at and after a worker's next registration and the end of its lease.

mod action;
mod apply;
mod choices;
mod leases;
mod model;
mod report;
mod safety;
mod server;
mod setup;
mod tasks;
mod worker;
mod world;

pub use action::{Action, Fate, ServerFault};
pub use leases::{LeasedPartitions, check_leases};
pub use model::LeaseModel;
pub use report::{check, counterexample};
pub use setup::{BrokenRule, Fault, LISTED_TASKS, Setup};
pub use world::World;
