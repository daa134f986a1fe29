//! Recorded load, from a file in the format of `n-and-i simulate --load`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use n_and_i::Config;

pub(super) const PARTITIONS: u16 = 251;

/// Each partition's load in each minute.
#[derive(Clone)]
pub(super) struct Recording(Arc<[Vec<f64>]>);

impl Recording {
    /// Parses CSV text: a header, and then a row for each key with its load in each minute. The
    /// seed salts the keys, so each seed groups them into different partitions.
    pub(super) fn parse(text: &str, seed: u64) -> Self {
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

    pub(super) fn minutes(&self) -> usize {
        self.0[0].len()
    }

    pub(super) fn load(&self, partition: usize, minute: u64) -> f64 {
        self.0[partition].get(usize::try_from(minute).unwrap()).copied().unwrap_or(0.0)
    }
}

impl fmt::Debug for Recording {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} minutes", self.minutes())
    }
}
