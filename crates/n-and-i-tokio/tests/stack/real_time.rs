//! The tests that need threads or processes, and so cannot run on Tokio's paused clock.

mod example;
mod run_each;
mod runtimes;
