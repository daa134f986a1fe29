//! A soak test, which simulates all faults, both together and one at a time, and counts what
//! happened.
//!
//! `cargo run --release -p n-and-i-sim --example soak -- 100` simulates 100 million
//! worker-intervals (one worker for one interval), half of them with pairs and half with
//! partitions. To test only one mode, name it too, as in `-- 100 partitions`. At the first
//! violation, the program prints the seed and the trace, and exits.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use n_and_i_sim::{Fault, Faults, Scenario};

const INTERVALS: u64 = 2_000;

/// Runs the scenario with the seeds 1, 2, 3 and so on, on all cores, until it has simulated
/// `worker_intervals`. Adds the faults that occurred to `faults`.
fn soak(
    name: &str,
    scenario: &Scenario,
    worker_intervals: u64,
    faults: &mut BTreeMap<Fault, u64>,
) -> Result<u64, String> {
    let (latest, done, start) = (AtomicU64::new(0), AtomicU64::new(0), Instant::now());
    let unsettled = AtomicU64::new(0);
    let run = || {
        let mut faults = Vec::new();
        while done.load(Ordering::Relaxed) < worker_intervals {
            let seed = latest.fetch_add(1, Ordering::Relaxed) + 1;
            let outcome = scenario.run(seed);
            if let Some(violation) = outcome.violation {
                done.store(worker_intervals, Ordering::Relaxed);
                let trace = scenario.trace(seed).trace;
                return Err(format!("{trace}\n{name}, seed {seed}: {violation}"));
            }
            done.fetch_add(outcome.worker_intervals, Ordering::Relaxed);
            unsettled.fetch_add(outcome.unsettled, Ordering::Relaxed);
            faults.extend(outcome.faults);
        }
        Ok(faults)
    };
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let found: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(run)).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
    });
    for all in found {
        for (fault, count) in all? {
            *faults.entry(fault).or_default() += count;
        }
    }
    let (seed, done) = (latest.into_inner(), done.into_inner());
    let workers = scenario.workers();
    let took = start.elapsed().as_secs_f64();
    println!("{name:<42} {workers:>3} workers, seeds 1..={seed:<6} {done:>11} in {took:.1} s");
    let unsettled = unsettled.into_inner();
    if unsettled > 0 {
        println!("  {unsettled} recovery periods ended before the group had settled");
    }
    Ok(done)
}

/// Returns the scenarios for this partition count, each with its share of the total run.
fn plan(partitions: Option<i32>) -> Vec<(String, Scenario, f64)> {
    let way = partitions.map_or("pairs".to_owned(), |count| format!("{count} partitions"));
    let mut plan = Vec::new();
    let mut add = |name: &str, workers, faults: &Faults, peace, share| {
        let scenario = Scenario::new(workers, faults.clone()).with_intervals(INTERVALS);
        let mut scenario = scenario.with_weather(24, peace).with_partitions(partitions);
        // If workers have different gaps, two of them can register at nearly the same time and swap
        // indices, as the documentation of `Config::with_gap` explains. Such a group may be
        // unsettled even after a recovery period.
        if faults.mixed_gaps && partitions.is_none() {
            scenario = scenario.allow_unsettled();
        }
        plan.push((format!("{way}, {name}"), scenario, share));
    };
    for workers in [2, 3, 5, 10] {
        add("all together", workers, &Faults::all(), 40, 0.06);
    }
    let mut mixed = Faults::all();
    mixed.mixed_gaps = true;
    for workers in [3, 5] {
        add("all, mixed gaps", workers, &mixed, 40, 0.05);
    }
    // A worker that shuts down gracefully is replaced, so more shutdowns mean more hand-offs.
    for workers in [2, 3, 5, 10] {
        add("all, many hand-offs", workers, &Faults::all().with(Fault::Leave, 0.5), 40, 0.07);
    }
    for workers in [3, 5] {
        let mixed = mixed.clone().with(Fault::Leave, 0.5);
        add("all, mixed gaps, many hand-offs", workers, &mixed, 40, 0.06);
    }
    let kinds = Fault::ALL.len();
    for &fault in Fault::ALL {
        let often = Faults::none().with(fault, fault.usual_rate() * 4.0);
        let slow = fault == Fault::ClockStep || fault.is_of_other_intervals();
        let peace = if slow { 40 } else { 9 };
        let share = 0.13 / f64::from(u32::try_from(kinds).unwrap_or(1));
        add(fault.as_str(), 5, &often, peace, share);
        let replaced = often.with(Fault::Leave, 0.5);
        add(&format!("{fault}, many hand-offs"), 5, &replaced, peace, share);
    }
    plan
}

fn run(millions: f64, way: Option<&str>) -> Result<(), String> {
    // Test both with more partitions than workers, and with fewer.
    let (pairs, partitions) = (plan(None), [plan(Some(256)), plan(Some(4))].concat());
    let plans = match way {
        None => vec![pairs, partitions],
        Some("pairs") => vec![pairs],
        Some("partitions") => vec![partitions],
        Some(other) => return Err(format!("the mode is {other:?}, must be pairs or partitions")),
    };
    let (mut faults, mut total, start) = (BTreeMap::new(), 0, Instant::now());
    for plan in &plans {
        let whole = plan.iter().map(|(.., share)| share).sum::<f64>();
        let millions = millions / whole / f64::from(u32::try_from(plans.len()).unwrap_or(1));
        for (name, scenario, share) in plan {
            #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
            let worker_intervals = (millions * 1e6 * share) as u64;
            total += soak(name, scenario, worker_intervals, &mut faults)?;
        }
    }
    println!("{total} worker-intervals in {:.0} s, no violation", start.elapsed().as_secs_f64());
    for (fault, count) in faults {
        println!("{count:>9} {fault}");
    }
    Ok(())
}

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let asked = arguments.first().map_or("1", String::as_str);
    let Ok(millions) = asked.parse::<f64>() else {
        eprintln!("millions of worker-intervals is {asked:?}, must be a number");
        return ExitCode::FAILURE;
    };
    match run(millions, arguments.get(1).map(String::as_str)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}
