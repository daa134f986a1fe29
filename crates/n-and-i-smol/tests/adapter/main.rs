//! Workers on smol.
//!
//! `entered_tokio` is a program of its own, because it changes a setting of the whole process.

mod executors;
mod redis;
mod support;
mod workers;
