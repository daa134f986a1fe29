//! A rolling update, as Kubernetes runs it with `maxUnavailable: 0`.

use std::time::Duration;

use rand::RngExt;

use super::Event;
use crate::family::Random;
use crate::virtual_time::seconds;

/// The workers of a batch start within this time. If they started together, they would always poll
/// in the order of their queue, and none would see a place that is reserved for another.
const SCATTER: Duration = seconds(1);

/// Replaces all workers in batches. It does not wait for an old worker's exit, because a pod that
/// terminates no longer counts towards the surge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rollout {
    /// The size of a batch.
    pub(super) surge: u32,
    /// The time from the start of a batch's first new worker to the old workers' SIGTERM.
    pub(super) overlap: Duration,
    /// The time from that SIGTERM to the start of the next batch.
    pub(super) startup: Duration,
}

impl Rollout {
    /// Returns the starts and stops that replace this many workers.
    pub(super) fn steps(self, workers: u32, random: &mut Random) -> Vec<(Duration, Event)> {
        let mut steps = Vec::new();
        for batch in 0..self.batches(workers) {
            let size = self.surge.min(workers - batch * self.surge);
            let stop = self.stop_time(batch);
            let first_start = stop.saturating_sub(self.overlap);
            let latest_start = stop.min(first_start + SCATTER);
            steps.push((first_start, Event::Start));
            for _ in 1..size {
                steps.push((random.random_range(first_start..=latest_start), Event::Start));
            }
            steps.push((stop, Event::Stop(size)));
        }
        steps
    }

    pub(super) fn batches(self, workers: u32) -> u32 {
        workers.div_ceil(self.surge)
    }

    /// Returns when the old workers of this batch get SIGTERM. The first batch is 0.
    pub(super) fn stop_time(self, batch: u32) -> Duration {
        (self.overlap + self.startup) * batch + self.overlap
    }
}
