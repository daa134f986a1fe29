//! The memory budget of a task that pauses between its jobs.
//!
//! The timers are those of the manual clock. The benchmark `tasks` measures with Tokio's.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use allocation_counter::{AllocationInfo, measure};
use futures_lite::future::{block_on, poll_once};
use n_and_i::{Config, TaskSource};
use n_and_i_test_support::manual::{INTERVAL, Time};

use crate::{registry, settled};

const TASKS: u32 = 1_000;
const PAUSE: Duration = Duration::from_millis(10);

/// Returns the allocations of the first rounds, in each of which every task does one job. The first
/// round includes the tasks' start.
fn measure_rounds() -> [AllocationInfo; 3] {
    let time = Time::default();
    let config = Config::new("jobs", INTERVAL).unwrap().with_partitions(4).unwrap();
    let (peers, _driver, _) = settled(&registry(&time).0, &time, &config);
    let source = TaskSource::new(async |_| Ok::<_, Infallible>((0..TASKS).map(|key| (key, ()))));
    let jobs = &Cell::new(0);
    let mut run = pin!(peers.run_tasks(source, async move |task| {
        while task.is_live() {
            jobs.set(jobs.get() + 1);
            task.pause(PAUSE).await;
        }
        Ok::<_, Infallible>(())
    }));
    [1, 2, 3].map(|round| {
        measure(|| {
            time.pass(PAUSE, || {});
            // The loop yields now and then, so a round takes several polls.
            for _ in 0..TASKS {
                assert!(block_on(poll_once(&mut run)).is_none());
            }
            assert_eq!(jobs.get(), round * TASKS);
        })
    })
}

#[test]
fn a_running_task_stays_within_its_memory_budget() {
    let heap: i64 = measure_rounds().iter().map(|round| round.bytes_current).sum();
    let bytes = heap / i64::from(TASKS);
    println!("bytes for each task: {bytes}");
    assert!(bytes <= 700);
}

#[test]
fn a_pause_allocates_only_its_timer() {
    let [.., last] = measure_rounds();
    assert_eq!(last.count_total / u64::from(TASKS), 1, "{last:?}");
}
