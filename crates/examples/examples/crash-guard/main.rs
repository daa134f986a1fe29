//! A service that holds back a task that keeps killing its process. Copy `guard.rs`, whose header
//! states the limits. `service.rs` shows how to use it.
//!
//! Run this three times. Task 3 aborts the first two processes, and the third serves all other
//! tasks. `n-and-i inspect --name crash-guard` then names task 3.
//!
//! ```sh
//! GUARD_DIRECTORY=/tmp/worker-1 ABORTING_TASK=3 cargo run --example crash-guard
//! ```
//!
//! Give each further worker a directory of its own. With `PANICKING_TASK=3` instead, the process
//! survives, and the guard holds nothing back.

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
