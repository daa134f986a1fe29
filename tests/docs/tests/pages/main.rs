//! The pages of the manual agree with the code and with each other.

mod address;
#[cfg(feature = "alerts")]
mod alerts;
mod exporters;
mod fencing;
mod hand_offs;
mod jobs;
mod key_jobs;
mod layers;
mod layouts;
mod links;
mod manifests;
mod monitoring;
mod next_loop;
mod pool;
mod programs;
mod recipes;
mod shell;
mod signals;
mod singletons;
mod smol_and_fred;
mod sql;
mod support;
mod test_filters;
mod tutorial;
