//! What `run_tasks` costs, by the number of tasks in one worker. [`jobs`] measures `run_jobs`.
//!
//! `cargo bench -p n-and-i-performance --bench tasks` takes a minute. Time is virtual, so only
//! computation is measured. Keys have 16 bytes, like UUIDs. Memory is the heap, including the
//! task's own future and timer. Its peak also includes a reload.

mod jobs;

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join, select};
use n_and_i::{Config, MemoryRegistry, Partitions, Peers, Runtime, ServerTime, TaskSource};
use n_and_i_tokio::{Tokio, discover_on};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Builder;

const PAUSE: Duration = Duration::from_secs(5);

fn main() {
    println!("| tasks | bytes | at peak | start | one job each | reload | stop | longest poll |");
    println!("|---|---|---|---|---|---|---|---|");
    // The budgets are in bytes. With fewer tasks, each bears more of the partitions' memory.
    let [few, many] = [(10_000, 900), (100_000, 800)].map(|(tasks, budget)| {
        let heap = allocation_counter::measure(|| _ = measure(tasks));
        let peak = heap.bytes_max / u64::from(tasks);
        let bytes = bytes_per_running_task(tasks);
        let total = |times: &[Duration; 5]| times[..4].iter().sum::<Duration>();
        let best = (0..3).map(|_| measure(tasks)).min_by_key(total).expect("three runs");
        let times = best.map(|time| format!("{time:.1?}")).join(" | ");
        println!("| {tasks} | {bytes} | {peak} | {times} |");
        assert!(bytes <= budget && peak < 1_024, "a task takes too much memory");
        total(&best) / tasks
    });
    let ratio = many.div_duration_f64(few);
    println!("With 10 times the tasks, each costs {ratio:.1} times as much.");
    assert!(ratio < 3.0, "the cost is not proportional to the tasks");

    let polls = polls_per_job(100_000);
    println!("With 100,000 timers at once, a job takes {polls:.2} polls.");
    assert!(polls < 1.05, "tasks are polled when they cannot make progress");

    jobs::compare_with_spawning();
    jobs::fill_the_limit();
}

/// Returns a worker that is alone in its group, and the source of its tasks.
fn set_up(tasks: u32) -> (Peers<Partitions>, TaskSource<[u8; 16], ()>) {
    let clock = Tokio::with_tokio_clock();
    let now = move || ServerTime::from_micros(clock.now().as_nanos() / 1_000);
    let config = Config::new("bench", PAUSE)
        .and_then(|config| config.with_partitions(251))
        .expect("a valid group");
    let peers = discover_on(Tokio::with_tokio_clock(), MemoryRegistry::with_clock(now), config)
        .expect("a runtime");
    let rows = (0..tasks).map(|key| (u128::from(key).to_be_bytes(), ()));
    let source = TaskSource::new(async move |_| io::Result::Ok(rows));
    (peers, source)
}

async fn wait_for_jobs(jobs: &Cell<u32>, expected: u32) {
    while jobs.get() < expected {
        tokio::time::sleep(PAUSE / 10).await;
    }
}

/// Returns the worker's heap while all tasks pause, divided by the tasks.
fn bytes_per_running_task(tasks: u32) -> i64 {
    let runtime =
        Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    let (peers, source) = runtime.block_on(async { set_up(tasks) });
    let jobs = &Cell::new(0);
    let mut worker = pin!(peers.run_tasks(source, async move |task| {
        while task.is_live() {
            jobs.set(jobs.get() + 1);
            task.pause(PAUSE).await;
        }
        io::Result::Ok(())
    }));
    let heap = allocation_counter::measure(|| {
        runtime.block_on(select(&mut worker, pin!(wait_for_jobs(jobs, 2 * tasks))));
    });
    heap.bytes_current / i64::from(tasks)
}

/// Returns how often the loop polls a task for each job. All timers fire at the same instant.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn polls_per_job(tasks: u32) -> f64 {
    let (peers, source) = set_up(tasks);
    let jobs = &Cell::new(0);
    let polls = &Cell::new(0_u32);
    let worker = pin!(peers.run_tasks(source, async move |task| {
        let mut work = pin!(async {
            while task.is_live() {
                jobs.set(jobs.get() + 1);
                task.pause(PAUSE).await;
            }
            io::Result::Ok(())
        });
        poll_fn(|cx| {
            polls.set(polls.get() + 1);
            work.as_mut().poll(cx)
        })
        .await
    }));
    select(worker, pin!(wait_for_jobs(jobs, 3 * tasks))).await;
    // A task's first job does not follow a timer.
    f64::from(polls.get() - tasks) / f64::from(jobs.get() - tasks)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("a positive time")
}

/// Returns the CPU time of the four phases, and of the longest poll.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn measure(tasks: u32) -> [Duration; 5] {
    let (peers, source) = set_up(tasks);
    let (handle, reloader, jobs) = (peers.handle(), source.reloader(), &Cell::new(0));
    let mut worker = pin!(peers.run_tasks(source, async move |task| {
        while task.is_live() {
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
            wait_for_jobs(jobs, expected).await;
            *time = lap();
        }
        reloader.reload().await.expect("the load succeeds");
        times[2] = lap();
        handle.stop();
    };
    join(timed_worker, phases).await.0.expect("no task fails");
    [times[0], times[1], times[2], lap(), longest]
}
