//! Empty jobs with a `pause` after each. All pauses end at the same instant.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use n_and_i::{Partitions, Peers, TaskSource};
use n_and_i_tokio::TestRegistry;
use tokio::time::sleep;

use crate::group::{self, count};

pub(crate) const PARTITIONS: u32 = 251;

/// The jobs that are counted for each task or partition.
pub(crate) const ROUNDS: u32 = 5;

/// So short that no reload and no timer of the driver falls into a count.
const PAUSE: Duration = Duration::from_millis(10);

/// The jobs that were done. Each operation runs in a process of its own.
static JOBS: AtomicU32 = AtomicU32::new(0);

pub(crate) fn of_tasks(tasks: u32) {
    let rows = (0..tasks).map(|key| (key, ()));
    let source = TaskSource::new(async move |_| Ok::<_, Infallible>(rows));
    count_rounds(tasks, |peers| {
        tokio::spawn(peers.run_tasks(source, async |task| {
            while task.is_live() {
                JOBS.fetch_add(1, Ordering::Relaxed);
                task.pause(PAUSE).await;
            }
            Ok::<_, Infallible>(())
        }));
    });
}

pub(crate) fn of_partitions() {
    count_rounds(PARTITIONS, |peers| {
        tokio::spawn(peers.run_each(async |partition| {
            while partition.is_live() {
                JOBS.fetch_add(1, Ordering::Relaxed);
                partition.pause(PAUSE).await;
            }
            Ok::<_, Infallible>(())
        }));
    });
}

fn count_rounds(jobs_per_round: u32, spawn_loop: impl FnOnce(Peers<Partitions>)) {
    let runtime = group::runtime();
    runtime.block_on(async {
        let peers = TestRegistry::new().discover(group::config(PARTITIONS)).expect("a runtime");
        group::settle().await;
        spawn_loop(peers);
        // The count starts and ends halfway between two rounds.
        sleep(PAUSE + PAUSE / 2).await;
    });
    JOBS.store(0, Ordering::Relaxed);
    count(&runtime, async { sleep(ROUNDS * PAUSE).await });
    assert_eq!(JOBS.load(Ordering::Relaxed), ROUNDS * jobs_per_round);
}
