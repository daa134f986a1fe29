//! The memory and the CPU time of `KeyedState`, by the number of keys in one worker.
//!
//! Time is virtual and the storage answers at once, so only the library's computation is measured.
//! Keys, values and versions have 8 bytes each.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::mem::replace;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join;
use n_and_i::{Config, KeyedState, MemoryRegistry, Runtime, Save, SaveError, ServerTime, Storage};
use n_and_i_tokio::{Partitions, Peers, Tokio, discover_on};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::sleep;

const IDLE: Duration = Duration::from_mins(1);

/// Stores nothing, so that all memory is the library's. Counts its calls.
#[derive(Clone, Default)]
struct Calls {
    loads: Arc<AtomicU32>,
    saves: Arc<AtomicU32>,
}

impl Storage for Calls {
    type Key = u64;
    type Value = u64;
    type Version = u64;

    async fn load(&self, _: &u64) -> Result<(u64, u64), Box<dyn Error + Send + Sync>> {
        self.loads.fetch_add(1, Relaxed);
        Ok((0, 0))
    }

    async fn save(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        self.saves.fetch_add(1, Relaxed);
        Ok(save.from + 1)
    }

    fn weight(&self, value: &u64) -> usize {
        usize::try_from(*value).expect("a small value").max(1)
    }
}

pub(crate) fn run() {
    println!(
        "| keys | bytes per key | first read | read | update | unload | longest poll | heavy value |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for keys in [10_000, 1_000_000] {
        let heap = allocation_counter::measure(|| _ = measure(keys));
        let bytes = heap.bytes_max / u64::from(keys);
        let (phases, longest) = measure(keys);
        let per_key = phases.map(|time| format!("{:.1?}", time / keys)).join(" | ");
        let heavy = store_heavy_value(keys);
        println!("| {keys} | {bytes} | {per_key} | {longest:.1?} | {heavy:.1?} |");
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("a positive time")
}

/// Starts a worker with room for this many keys.
fn start(calls: Calls, keys: u32) -> (Peers<Partitions>, KeyedState<Calls>) {
    let clock = Tokio::with_tokio_clock();
    let registry =
        MemoryRegistry::with_clock(move || ServerTime::from_micros(clock.now().as_nanos() / 1_000));
    let config = Config::partitioned("bench", 251).expect("a valid group");
    let peers = discover_on(Tokio::with_tokio_clock(), registry, config).expect("a runtime");
    let capacity = keys.try_into().expect("the keys fit into memory");
    let state = KeyedState::new(peers.handle(), calls);
    (peers, state.with_idle_timeout(IDLE).with_capacity(capacity))
}

async fn read_all(state: &KeyedState<Calls>, keys: u32) {
    for key in 0..u64::from(keys) {
        state.read(&key, |value| *value).await.expect("it is loaded");
    }
}

/// Returns the CPU time of the worst case for making room: memory is full, every key has been read,
/// and a new value exceeds the capacity by just over a tenth. All keys then move under the lock.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn store_heavy_value(keys: u32) -> Duration {
    let (peers, state) = start(Calls::default(), keys);
    let worker = peers.run_each(async |partition| state.serve(&partition).await);
    let caller = async {
        sleep(IDLE).await;
        read_all(&state, keys).await;
        read_all(&state, keys).await;
        let weight = u64::from(keys / 10 + 1);
        let began = cpu_time();
        let update = state.update(&u64::MAX, |value| Ok::<_, Infallible>(replace(value, weight)));
        update.await.expect("it is stored").expect("it is not refused");
        let time = cpu_time().saturating_sub(began);
        assert!(state.keys_in_memory() < keys as usize, "the value has displaced keys");
        state.handle().stop();
        time
    };
    let (result, time) = join(worker, caller).await;
    result.expect("the worker stops in order");
    time
}

/// Returns the CPU time of the four phases, and of the worker's longest poll.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn measure(keys: u32) -> ([Duration; 4], Duration) {
    let calls = Calls::default();
    let (peers, state) = start(calls.clone(), keys);

    let mut worker = pin!(peers.run_each(async |partition| state.serve(&partition).await));
    let mut longest = Duration::ZERO;
    let timed_worker = poll_fn(|cx| {
        let began = cpu_time();
        let polled = worker.as_mut().poll(cx);
        longest = longest.max(cpu_time().saturating_sub(began));
        polled
    });
    let (result, phases) = join(timed_worker, use_keys(&state, &calls, keys)).await;
    result.expect("the worker stops in order");
    (phases, longest)
}

/// Loads, reads, updates and unloads all keys, and returns the CPU time of each phase.
async fn use_keys(state: &KeyedState<Calls>, calls: &Calls, keys: u32) -> [Duration; 4] {
    // With the clock paused, the worker has all partitions by then.
    sleep(IDLE).await;
    let mut previous = cpu_time();
    let mut lap = || cpu_time().saturating_sub(replace(&mut previous, cpu_time()));

    read_all(state, keys).await;
    let first_read = lap();
    read_all(state, keys).await;
    let read = lap();
    for key in 0..u64::from(keys) {
        let update = state.update(&key, |value| Ok::<_, Infallible>(replace(value, 1)));
        update.await.expect("it is stored").expect("it is not refused");
    }
    let update = lap();
    assert_eq!(calls.loads.load(Relaxed), keys, "all keys stay in memory");
    assert_eq!(calls.saves.load(Relaxed), keys, "each update is saved");
    sleep(3 * IDLE).await;
    let unload = lap();
    assert_eq!(state.read(&0, |value| *value).await.ok(), Some(0), "the keys were unloaded");
    state.handle().stop();
    [first_read, read, update, unload]
}
