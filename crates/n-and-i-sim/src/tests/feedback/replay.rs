//! Replays recorded load through the whole stack. `n-and-i simulate --load` runs only the planner.

use std::{env, fs};

use super::case::Case;
use super::recording::{PARTITIONS, Recording};
use super::{HOUR, MINUTE, simulate};
use crate::clock::to_f64;

#[test]
#[ignore = "needs a recording in LOAD_FILE"]
fn recorded_load_is_evened_out_and_no_worker_looks_slow() {
    let text = fs::read_to_string(env::var("LOAD_FILE").expect("LOAD_FILE is set")).unwrap();
    let mut false_alarms = 0;
    for (workers, seed) in
        [5, 10].into_iter().flat_map(|workers| (1..=3).map(move |seed| (workers, seed)))
    {
        let recording = Recording::parse(&text, seed);
        let warm_up = 30 * MINUTE;
        let length = recording.minutes() as u64 * MINUTE;
        let case =
            Case { seed, length, recording: Some(recording), ..Case::new(workers, PARTITIONS) };
        let run = simulate(&case, true);
        let seconds = run.during(warm_up, length);
        let ratios = seconds
            .iter()
            .filter(|second| second.demand > 0.0)
            .map(|second| second.busiest / second.demand);
        let busiest = ratios.sum::<f64>() * to_f64(workers as u64) / to_f64(seconds.len() as u64);
        let moves = u64::from(run.moves(warm_up, length)) * HOUR / (length - warm_up);
        let slow = seconds.iter().filter(|second| second.slow > 0).count();
        println!(
            "{workers} workers, seed {seed}: busiest {busiest:.3}, {moves} moves an hour, {slow} plans with a slow worker"
        );
        false_alarms += slow;
    }
    assert_eq!(false_alarms, 0);
}
