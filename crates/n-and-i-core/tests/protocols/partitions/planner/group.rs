//! A group that applies each plan at once, and random loads for it.

use n_and_i_core::partitions::placement::Load;
use n_and_i_core::partitions::placement::planner::{self, Outcome, Partition, Worker};
use n_and_i_core_support::world::Random;

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) workers: Vec<Worker>,
    pub(super) partitions: Vec<Partition>,
}

impl Group {
    /// Returns equal workers with unknown loads. Partition `p` belongs to worker `p % workers`.
    pub(super) fn new(workers: usize, partitions: usize) -> Self {
        let partition =
            |index: usize| Partition { owner: index.checked_rem(workers), ..Partition::default() };
        Self {
            workers: vec![Worker::new(1); workers],
            partitions: (0..partitions).map(partition).collect(),
        }
    }

    pub(super) fn steady(workers: usize, rates: &[f64]) -> Self {
        let mut group = Self::new(workers, rates.len());
        for (partition, &rate) in group.partitions.iter_mut().zip(rates) {
            partition.load = Load::steady(rate);
        }
        group
    }

    pub(super) fn plan(&mut self) -> Outcome {
        let outcome = planner::plan(&self.workers, &self.partitions);
        for step in &outcome.moves {
            assert_ne!(self.partitions[step.partition].owner.replace(step.to), Some(step.to));
        }
        for worker in &mut self.workers {
            worker.is_new = false;
        }
        outcome
    }

    pub(super) fn join(&mut self, weight: u32) -> Outcome {
        self.workers.push(Worker { is_new: true, ..Worker::new(weight) });
        self.plan()
    }

    /// Observes a minute of load, plans, and returns the number of moves.
    pub(super) fn minute(&mut self, rates: &[f64]) -> usize {
        for (partition, &rate) in self.partitions.iter_mut().zip(rates) {
            partition.load.observe(rate, 1.0);
        }
        self.plan().moves.len()
    }

    /// Returns each worker's load over its fair share.
    pub(super) fn shares(&self, rates: &[f64]) -> Vec<f64> {
        let weight = |worker: &Worker| f64::from(worker.weight);
        let level = rates.iter().sum::<f64>() / self.workers.iter().map(weight).sum::<f64>();
        let mut shares = vec![0.0; self.workers.len()];
        for (partition, rate) in self.partitions.iter().zip(rates) {
            let owner = partition.owner.unwrap();
            shares[owner] += rate / weight(&self.workers[owner]) / level;
        }
        shares
    }

    pub(super) fn busiest(&self, rates: &[f64]) -> f64 {
        self.shares(rates).into_iter().fold(0.0, f64::max)
    }

    #[track_caller]
    pub(super) fn assert_fair(&self, rates: &[f64]) {
        let shares = self.shares(rates);
        let is_fair = shares.iter().all(|share| (share - 1.0).abs() <= 0.12);
        assert!(is_fair, "{shares:.2?} with {} partitions on {:?}", rates.len(), self.workers);
    }
}

/// Returns a number above 0 and at most 1.
pub(super) fn uniform(random: &mut Random) -> f64 {
    f64::from(u32::try_from(random.below(1 << 30) + 1).unwrap()) / f64::from(1 << 30)
}

/// Returns Poisson-distributed event counts with these means.
pub(super) fn events(random: &mut Random, means: &[f64]) -> Vec<f64> {
    let count = |&mean: &f64| {
        let (mut count, mut time) = (-1.0, 0.0);
        while time <= mean {
            (count, time) = (count + 1.0, time - uniform(random).ln());
        }
        count
    };
    means.iter().map(count).collect()
}

/// Returns Zipf-distributed rates in random order. The least is 1.
pub(super) fn zipf(random: &mut Random, count: u32, exponent: f64) -> Vec<f64> {
    let mut rates: Vec<f64> =
        (1..=count).map(|rank| (f64::from(count) / f64::from(rank)).powf(exponent)).collect();
    rates.sort_by_cached_key(|_| random.any());
    rates
}
