//! The adapter on real runtimes, threads and processes. The driver's own suite is `tests/stack`.

mod example;
mod run_each;
mod runtimes;
