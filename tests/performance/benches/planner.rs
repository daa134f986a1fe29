//! How long one plan takes in large groups: `cargo bench -p n-and-i-performance --bench planner`.
//!
//! Each time is the best of twenty runs, and excludes decoding the view.

use std::hint::black_box;
use std::time::{Duration, Instant};

use n_and_i_core::partitions::placement::planner::{Partition, Worker, plan};
use n_and_i_core::partitions::placement::{Load, MAX_PARTITIONS, MAX_WORKERS};

/// Changes a partition of a group with skewed load, given its index and the number of workers.
type Case = fn(&mut Partition, usize, usize);

const CASES: [(&str, Case); 7] = [
    ("skewed load", |_, _, _| {}),
    ("no load", |partition, _, _| partition.load = Load::UNKNOWN),
    ("no owners", |partition, _, _| partition.owner = None),
    ("one worker owns all", |partition, _, _| partition.owner = Some(0)),
    ("the group doubles", |partition, index, workers| {
        partition.owner = Some(index % (workers / 2));
    }),
    ("indivisible load", |partition, index, workers| {
        partition.load = Load::steady(if index < workers * 3 / 2 { 40.0 } else { 1.0 });
    }),
    ("all avoid half the workers", |partition, _, workers| {
        partition.avoid = (0..workers / 2).collect();
    }),
];

fn main() {
    println!("| case | 500 x 5000 | {MAX_WORKERS} x {MAX_PARTITIONS} |\n|---|---|---|");
    for (name, case) in CASES {
        let [large, largest] =
            [(500, 5_000), (MAX_WORKERS, MAX_PARTITIONS)].map(|(workers, count)| {
                measure(case, workers, count, 1).max(measure(case, workers, count, 4))
            });
        println!("| {name} | {large:.1?} | {largest:.1?} |");
        assert!(large < Duration::from_millis(20), "planning is too slow");
    }
}

/// Returns the best time of twenty plans, with weights from 1 to `max_weight`.
fn measure(case: Case, workers: u32, count: u32, max_weight: u32) -> Duration {
    let workers: Vec<Worker> =
        (0..workers).map(|index| Worker::new(1 + index % max_weight)).collect();
    let partition = |index: u32| {
        let load = Load::steady(f64::from(1 + index * 7_919 % count).powf(-0.7));
        let mut partition =
            Partition { load, owner: Some(index as usize % workers.len()), ..Partition::default() };
        case(&mut partition, index as usize, workers.len());
        partition
    };
    let partitions: Vec<Partition> = (0..count).map(partition).collect();
    let times = (0..20).map(|_| {
        let start = Instant::now();
        black_box(plan(&workers, black_box(&partitions)));
        start.elapsed()
    });
    times.min().expect("twenty runs")
}
