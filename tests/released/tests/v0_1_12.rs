//! The recipes that users of `28a7fcfa` copied into an existing service still work.
//!
//! Each module begins with a recipe as the manual had it.

#[rustfmt::skip] // It would rewrite the recipe.
mod cron;
mod limit;
mod with_token;

use std::time::Duration;

use n_and_i_tokio::{Config, Partitions, Peers, TestRegistry};

/// Joins a new group with one partition, in virtual time.
fn join() -> Peers<Partitions> {
    let config = Config::singleton("frozen", Duration::from_secs(5)).unwrap();
    TestRegistry::new().discover(config).unwrap()
}

/// Waits for long enough that a worker gets its lease, or stops.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(60)).await;
}
