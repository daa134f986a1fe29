//! What a join costs `run_each`, by the number of partitions.
//!
//! `cargo bench -p n-and-i-performance --bench rebalance` takes some seconds. Time is virtual, so
//! all that is measured is computation: both workers, their drivers and the memory registry, on one
//! thread.
//!
//! With 65,536 partitions, each one costs 1.4 times as much as with about 4,100.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use n_and_i::{Config, MemoryRegistry, Runtime, ServerTime};
use n_and_i_tokio::{Tokio, discover_on};

fn main() {
    println!("| partitions | a second worker joins | per partition |\n|---|---|---|");
    // Up to 4,096 partitions, the workers' sets interleave. The ratio compares groups with
    // contiguous runs.
    let costs = [4_096, 4_098, 8_192, 16_384, 32_768, 65_536].map(|partitions| {
        let runs = (0..5).map(|_| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder
                .enable_time()
                .start_paused(true)
                .build()
                .expect("a runtime")
                .block_on(join(partitions))
        });
        let best = runs.min().expect("five runs");
        let each = best / partitions.unsigned_abs();
        println!("| {partitions} | {best:.0?} | {each:.1?} |");
        each
    });
    let ratio = costs[5].div_duration_f64(costs[1]);
    println!("With 16 times the partitions, each costs {ratio:.1} times as much.");
    assert!(ratio < 4.0, "the cost is not proportional to the partitions");
}

/// Returns the real time from the start of a second worker until it works on half of the
/// partitions.
async fn join(partitions: i32) -> Duration {
    let clock = Tokio::with_tokio_clock();
    let registry =
        MemoryRegistry::with_clock(move || ServerTime::from_micros(clock.now().as_nanos() / 1_000));
    let config = Config::new("bench", Duration::from_secs(5))
        .and_then(|config| config.with_partitions(partitions));
    let config = config.expect("a valid group").with_standby(Duration::ZERO);
    let start_worker = async |share| {
        let peers = discover_on(Tokio::with_tokio_clock(), registry.clone(), config.clone());
        let started = Arc::new(AtomicI32::new(0));
        let counter = Arc::clone(&started);
        tokio::spawn(peers.expect("a runtime").run_each(async move |partition| {
            counter.fetch_add(1, Ordering::Relaxed);
            partition.ended().await;
            std::io::Result::Ok(())
        }));
        while started.load(Ordering::Relaxed) < share {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    start_worker(partitions).await;
    let start = Instant::now();
    start_worker(partitions / 2).await;
    start.elapsed()
}
