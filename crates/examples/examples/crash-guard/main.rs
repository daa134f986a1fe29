//! A service that detects a task that keeps killing its process, and then refuses to run that task.
//! To do the same in your service, copy `guard.rs`, and read the limits at the top of that file.
//! `service.rs` shows how to use the guard.
//!
//! Run the following command three times. Task 3 aborts the first two processes. The third process
//! refuses task 3, and runs all other tasks. `n-and-i inspect --name crash-guard` then names
//! task 3.
//!
//! ```sh
//! GUARD_DIRECTORY=/tmp/worker-1 ABORTING_TASK=3 cargo run --example crash-guard
//! ```
//!
//! If you start more workers, give each a directory of its own. If you set `PANICKING_TASK=3`
//! instead of `ABORTING_TASK=3`, the process survives the panic, so the guard refuses no task.

#[cfg(unix)]
mod guard;
#[cfg(unix)]
mod service;

#[cfg(unix)]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    service::run().await
}

#[cfg(not(unix))]
fn main() -> Result<(), &'static str> {
    Err("this example needs Unix")
}
