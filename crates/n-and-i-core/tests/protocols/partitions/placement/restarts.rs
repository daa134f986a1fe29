//! Work that fails after a while, and restarts with backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i_core::partitions::placement::{Failing, Streak};
use n_and_i_core::{Instant, WorkerId};

use super::group::Group;

/// The runs of all partitions, which restart as in `run_each`.
#[derive(Default)]
struct Work(BTreeMap<(WorkerId, u16), Run>);

#[derive(Default)]
struct Run {
    streak: Streak,
    /// When the run starts. During a backoff, this is in the future.
    begins: Instant,
    attempts: u32,
}

impl Work {
    /// Runs for a second. `lifetime` says after how many seconds a partition fails on the worker
    /// with that index.
    fn step(&mut self, group: &mut Group, lifetime: impl Fn(usize, u16) -> Option<u64>) {
        let now = group.now;
        let mut before = std::mem::take(&mut self.0);
        for (index, worker) in group.workers.iter_mut().enumerate() {
            worker.failures.clear();
            for partition in worker.owned.iter() {
                let key = (worker.id, partition);
                let mut run = before.remove(&key).unwrap_or(Run { begins: now, ..Run::default() });
                run.advance(now, lifetime(index, partition));
                let mut failing = Failing::new(partition, run.streak.count(now), "timeout");
                failing.is_running = run.streak.is_running(now);
                failing.onset = run.streak.onset();
                worker.failures.push(failing);
                self.0.insert(key, run);
            }
        }
        group.run_seconds(1.0);
    }
}

impl Run {
    fn advance(&mut self, now: Instant, lifetime: Option<u64>) {
        if now < self.begins {
            return;
        }
        if self.attempts > 0 {
            self.streak.handle_restart(now);
        }
        let age = now.saturating_duration_since(self.begins).as_secs();
        if lifetime.is_some_and(|lifetime| age >= lifetime) {
            self.streak.handle_failure(now);
            self.attempts = if age < 60 { (self.attempts + 1).min(7) } else { 1 };
            self.begins = now.saturating_add(Duration::from_secs(1 << (self.attempts - 1)));
        }
    }
}

#[test]
#[ignore = "long run in virtual time"]
fn a_partition_that_times_out_on_a_standby_returns_to_its_recovered_worker_in_minutes() {
    for (timeout, outage) in [(5, 600), (10, 600), (10, 1_800), (30, 6_000)] {
        let mut group = Group::new(vec![1.0]).settle_seconds(&[1; 2], 50.0);
        let mut work = Work::default();
        let home = group.workers.iter().position(|worker| !worker.owned.is_empty()).unwrap();
        for _ in 0..outage {
            work.step(&mut group, |worker, _| Some(if worker == home { 0 } else { timeout }));
        }
        let mut stranded = 0;
        for _ in 0..3_600 {
            work.step(&mut group, |worker, _| (worker != home).then_some(timeout));
            stranded += u32::from(group.workers[home].owned.is_empty());
        }
        assert!(stranded <= 300, "{stranded} s with a timeout of {timeout} s");
    }
}

#[test]
#[ignore = "long run in virtual time"]
fn a_partition_that_fails_slowly_does_not_delay_the_evacuation_of_its_worker() {
    // The worker breaks between two trials of that partition, or during one.
    for delay in [1_500, 3_700] {
        let (mut group, mut work) =
            (Group::new(vec![1.0; 120]).settle_seconds(&[1; 3], 100.0), Work::default());
        let bad = group.workers[0].owned.last().unwrap();
        let fails_slowly = |partition| (partition == bad).then_some(300);
        for _ in 0..delay {
            work.step(&mut group, |_, partition| fails_slowly(partition));
        }
        for _ in 0..90 {
            work.step(
                &mut group,
                |worker, partition| if worker == 0 { Some(0) } else { fails_slowly(partition) },
            );
        }
        assert!(group.counts()[0] <= 1, "{delay}: {:?}", group.counts());
    }
}
