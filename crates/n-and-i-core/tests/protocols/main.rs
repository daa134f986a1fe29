//! The state machines of pairs and of partitions, through their public interfaces.

mod budget;
mod no_std;
mod pairs;
mod partitions;
mod values;
