//! Measures how well the planner balances recorded load. Each minute's load is scored against the
//! plan that was made from the minutes before it.

use std::time::Duration;

use n_and_i::{Config, ConfigError};
use n_and_i_core::partitions::placement::planner::{self, Partition, Worker};

use crate::replay::trace::Trace;
use crate::simulate::to_f64;

/// The results of a replay, each averaged over the minutes after the warm-up. The averages of the
/// ratios leave out minutes without any load.
#[derive(Default)]
pub(super) struct Score {
    /// The ratio of the busiest worker's load to the mean load, with load balancing.
    pub(super) by_load: Mean,
    /// The same ratio without load balancing, so that no partition ever moves.
    pub(super) by_count: Mean,
    /// A lower bound for that ratio: the hottest partition's load divided by the mean load of a
    /// worker, or 1 if that is greater.
    pub(super) lower_bound: Mean,
    pub(super) moves_per_hour: Mean,
}

/// Returns how many minutes at the start are not scored.
pub(super) fn warm_up(trace: &Trace) -> usize {
    (trace.minutes / 2).min(30)
}

impl Score {
    pub(super) fn of(
        trace: &Trace,
        workers: u32,
        count: u32,
        seed: u64,
    ) -> Result<Self, ConfigError> {
        let homes = hash_keys(trace, count, seed)?;
        let group = vec![Worker::new(1); workers as usize];
        let by_count: Vec<usize> = (0..count).map(|index| (index % workers) as usize).collect();
        let owned = |&owner| Partition { owner: Some(owner), ..Partition::default() };
        let mut partitions: Vec<Partition> = by_count.iter().map(owned).collect();
        let mut score = Self::default();
        for minute in 0..trace.minutes {
            let plan = planner::plan(&group, &partitions);
            let loads = sum_by(&homes, count, trace.keys.iter().map(|key| key.loads[minute]));
            if minute >= warm_up(trace) {
                score.moves_per_hour.add(60.0 * to_f64(plan.moves.len() as u64));
                score.add_ratios(&loads, workers, &plan.owners, &by_count);
            }
            for ((partition, owner), load) in partitions.iter_mut().zip(plan.owners).zip(loads) {
                partition.owner = Some(owner);
                partition.load.observe(load, 1.0);
            }
        }
        Ok(score)
    }

    fn add_ratios(&mut self, loads: &[f64], workers: u32, by_load: &[usize], by_count: &[usize]) {
        let mean = loads.iter().sum::<f64>() / f64::from(workers);
        if mean > 0.0 {
            let peak = |loads: &[f64]| loads.iter().copied().fold(mean, f64::max) / mean;
            self.by_load.add(peak(&sum_by(by_load, workers, loads.iter().copied())));
            self.by_count.add(peak(&sum_by(by_count, workers, loads.iter().copied())));
            self.lower_bound.add(peak(loads));
        }
    }
}

/// Returns the partition of each key. With seed 0, keys get the same partitions as in a real group.
/// Any other seed is added to the keys as a salt.
fn hash_keys(trace: &Trace, count: u32, seed: u64) -> Result<Vec<usize>, ConfigError> {
    let config =
        Config::new("replay", Duration::from_secs(5))?.with_partitions(count.cast_signed())?;
    let salt = if seed == 0 { String::new() } else { format!("{seed}:") };
    let homes = trace.keys.iter().map(|key| config.partition_of(format!("{salt}{}", key.name)));
    Ok(homes.map(|home| home.unsigned_abs() as usize).collect())
}

fn sum_by(buckets: &[usize], count: u32, values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut sums = vec![0.0; count as usize];
    for (&bucket, value) in buckets.iter().zip(values) {
        sums[bucket] += value;
    }
    sums
}

#[derive(Default)]
pub(super) struct Mean {
    sum: f64,
    count: f64,
}

impl Mean {
    pub(super) fn value(&self) -> Option<f64> {
        if self.count > 0.0 { Some(self.sum / self.count) } else { None }
    }

    fn add(&mut self, value: f64) {
        self.sum += value;
        self.count += 1.0;
    }
}
