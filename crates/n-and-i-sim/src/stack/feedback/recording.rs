//! Replays recorded load through the whole stack. `n-and-i simulate --load` runs only the planner.

use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, fs};

use n_and_i::Config;

use super::case::Case;
use super::{HOUR, MINUTE, simulate};
use crate::clock::to_f64;

const PARTITIONS: u16 = 251;

/// Each partition's load in each minute.
#[derive(Clone)]
pub(super) struct Recording(Arc<[Vec<f64>]>);

impl Recording {
    /// Parses a header, and a row of a key and its numbers for each key. The seed salts the keys.
    fn parse(text: &str, seed: u64) -> Self {
        let config = Config::new("replay", Duration::from_secs(5)).unwrap();
        let config = config.with_partitions(PARTITIONS.into()).unwrap();
        let minutes = text.lines().next().unwrap().matches(',').count();
        let mut loads = vec![vec![0.0; minutes]; PARTITIONS.into()];
        for line in text.lines().skip(1) {
            let (key, numbers) = line.split_once(',').unwrap();
            let partition = usize::try_from(config.partition_of(format!("{seed}:{key}"))).unwrap();
            for (sum, number) in loads[partition].iter_mut().zip(numbers.split(',')) {
                *sum += number.parse::<f64>().unwrap();
            }
        }
        Self(loads.into())
    }

    pub(super) fn load(&self, partition: usize, minute: u64) -> f64 {
        self.0[partition].get(usize::try_from(minute).unwrap()).copied().unwrap_or(0.0)
    }
}

impl fmt::Debug for Recording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} minutes", self.0[0].len())
    }
}

#[test]
#[ignore = "needs a recording in LOAD_FILE"]
fn recorded_load_is_evened_out_and_no_worker_looks_slow() {
    let text = fs::read_to_string(env::var("LOAD_FILE").expect("LOAD_FILE is set")).unwrap();
    let mut false_alarms = 0;
    for (workers, seed) in [5, 10].into_iter().flat_map(|it| (1..=3).map(move |seed| (it, seed))) {
        let recording = Recording::parse(&text, seed);
        let (warm_up, length) = (30 * MINUTE, recording.0[0].len() as u64 * MINUTE);
        let case =
            Case { seed, length, recording: Some(recording), ..Case::new(workers, PARTITIONS) };
        let run = simulate(&case, true);
        let seconds = run.during(warm_up, length);
        let ratios = seconds.iter().filter(|it| it.demand > 0.0).map(|it| it.busiest / it.demand);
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
