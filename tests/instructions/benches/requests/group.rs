//! The set-up that all operations share: one thread, virtual time and the memory registry.

use std::time::Duration;

use n_and_i::{Config, Partitions};
use n_and_i_instructions::counted;
use tokio::runtime::{Builder, Runtime};

/// So long that no renewal falls into a count.
const INTERVAL: Duration = Duration::from_secs(600);

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime")
}

/// Runs `work`. Only the instructions inside this call count, including those of spawned tasks.
pub(crate) fn count(runtime: &Runtime, work: impl Future<Output = ()>) {
    let mut work = Some(work);
    counted(&mut || runtime.block_on(work.take().expect("it is called once")));
}

pub(crate) fn config(partitions: u32) -> Config<Partitions> {
    let partitions = i32::try_from(partitions).expect("a group is not that large");
    let config = Config::new("bench", INTERVAL).expect("a valid group");
    config.with_partitions(partitions).expect("a valid number of partitions")
}

/// Waits until the workers have their partitions, and are halfway between two renewals.
pub(crate) async fn settle() {
    tokio::time::sleep(4 * INTERVAL + INTERVAL / 2).await;
}
