//! What `run_tasks` costs, by the number of tasks in one worker.
//!
//! `cargo bench -p n-and-i-performance --bench tasks` takes some seconds. Time is virtual, so only
//! computation is measured. Keys have 16 bytes, like UUIDs. Memory is the peak of the heap,
//! including the task's own future and timer.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join;
use n_and_i::{Config, MemoryRegistry, Runtime, ServerTime, TaskSource};
use n_and_i_tokio::{Tokio, discover_on};
use rustix::time::{ClockId, clock_gettime};

const PAUSE: Duration = Duration::from_secs(5);

fn main() {
    println!("| tasks | bytes per task | start | one job each | reload | stop | longest poll |");
    println!("|---|---|---|---|---|---|---|");
    let [few, many] = [10_000, 100_000].map(|tasks| {
        let heap = allocation_counter::measure(|| _ = measure(tasks));
        let bytes = heap.bytes_max / u64::from(tasks);
        let total = |times: &[Duration; 5]| times[..4].iter().sum::<Duration>();
        let best = (0..3).map(|_| measure(tasks)).min_by_key(total).expect("three runs");
        println!("| {tasks} | {bytes} | {} |", best.map(|time| format!("{time:.1?}")).join(" | "));
        assert!(bytes < 1_024, "a task takes too much memory");
        total(&best) / tasks
    });
    let ratio = many.div_duration_f64(few);
    println!("With 10 times the tasks, each costs {ratio:.1} times as much.");
    assert!(ratio < 3.0, "the cost is not proportional to the tasks");
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("a positive time")
}

/// Returns the CPU time of the four phases, and of the longest poll.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn measure(tasks: u32) -> [Duration; 5] {
    let clock = Tokio::with_tokio_clock();
    let now = move || ServerTime::from_micros(clock.now().as_nanos() / 1_000);
    let config = Config::new("bench", PAUSE)
        .and_then(|config| config.with_partitions(251))
        .expect("a valid group");
    let peers = discover_on(Tokio::with_tokio_clock(), MemoryRegistry::with_clock(now), config)
        .expect("a runtime");
    let rows = (0..tasks).map(|key| (u128::from(key).to_be_bytes(), ()));
    let source = TaskSource::new(async move |_| io::Result::Ok(rows));
    let (handle, reloader, jobs) = (peers.handle(), source.reloader(), &Cell::new(0));
    let mut worker = pin!(peers.run_tasks(source, async move |task| {
        while task.live().await {
            jobs.set(jobs.get() + 1);
            task.pause(PAUSE).await;
        }
        io::Result::Ok(())
    }));
    let mut longest = Duration::ZERO;
    let timed_worker = poll_fn(|cx| {
        let (began, polled) = (cpu_time(), worker.as_mut().poll(cx));
        longest = longest.max(cpu_time().saturating_sub(began));
        polled
    });
    let mut previous = cpu_time();
    let mut lap = || cpu_time().saturating_sub(std::mem::replace(&mut previous, cpu_time()));
    let mut times = [Duration::ZERO; 3];
    let phases = async {
        for (time, expected) in times.iter_mut().zip([tasks, 2 * tasks]) {
            while jobs.get() < expected {
                tokio::time::sleep(PAUSE / 10).await;
            }
            *time = lap();
        }
        reloader.reload().await.expect("the load succeeds");
        times[2] = lap();
        handle.stop();
    };
    join(timed_worker, phases).await.0.expect("no task fails");
    [times[0], times[1], times[2], lap(), longest]
}
