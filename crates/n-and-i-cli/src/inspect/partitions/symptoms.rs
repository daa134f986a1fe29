//! Distinguishes a stall from a routine change by how long its symptoms last.
//!
//! In a single snapshot, a normal deployment can look like an outage:
//!
//! - A worker that is shutting down may look drained for a moment.
//! - A partition is free while it passes from one owner to the next.
//! - On Redis, a worker's silence is estimated from the number of requests that the other workers
//!   have sent. A live worker can therefore look silent while the others poll rapidly.
//!
//! So each symptom has a grace period, and is confirmed only once every snapshot in that period has
//! shown it. `inspect` waits for the short grace periods to end before it reports.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i::WorkerId;
use n_and_i::partitions::{Phase, WorkerView};

use super::{Leases, is_drained};

/// No routine change leaves a partition without an owner for this many intervals.
pub(super) const UNOWNED_INTERVALS: u64 = 5;

/// A sign in one snapshot that work is not being done.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Symptom {
    Silent(WorkerId),
    /// Every worker is drained or silent.
    NobodyLeft,
    /// The store has started a new era (epoch) of the table, and workers have reclaimed some of the
    /// partitions, but not all. A new group also starts an era, but never shows this symptom,
    /// because none of its partitions gets an owner until all of them are free.
    DataLoss,
    Unowned(u16),
    /// The table lists this partition nowhere, so it would never be granted again.
    Missing(u16),
}

/// The symptoms of the latest snapshot.
#[derive(Debug, Default)]
pub(in crate::inspect) struct Symptoms {
    current: BTreeMap<Symptom, Observation>,
}

#[derive(Clone, Copy, Debug)]
struct Observation {
    /// The server's time of the first snapshot with the symptom, in microseconds.
    since: u64,
    /// What is left of its grace period, in microseconds.
    remaining: u64,
}

impl Symptoms {
    /// Records the symptoms of a snapshot, and forgets those that have ended.
    pub(super) fn observe(&mut self, leases: &Leases, is_silence_exact: bool) {
        let now = leases.now();
        let observed = leases.symptoms(is_silence_exact).into_iter().map(|(symptom, grace)| {
            let since = self.current.get(&symptom).map_or(now, |earlier| earlier.since.min(now));
            (symptom, Observation { since, remaining: grace.saturating_sub(now - since) })
        });
        self.current = observed.collect();
    }

    pub(super) fn is_confirmed(&self, symptom: Symptom) -> bool {
        self.current.get(&symptom).is_some_and(|observation| observation.remaining == 0)
    }

    /// Returns how many partitions are confirmed to be missing from the table.
    pub(super) fn count_missing(&self) -> usize {
        let missing = self.current.keys().filter(|symptom| matches!(symptom, Symptom::Missing(_)));
        missing.filter(|&&symptom| self.is_confirmed(symptom)).count()
    }

    /// Returns the time until the next symptom would be confirmed. Ignores unowned partitions,
    /// because they occur in every rebalance.
    pub(super) fn next_confirmation(&self) -> Option<Duration> {
        let pending = self.current.iter().filter(|(symptom, observation)| {
            observation.remaining > 0 && !matches!(symptom, Symptom::Unowned(_))
        });
        pending.map(|(_, observation)| Duration::from_micros(observation.remaining)).min()
    }
}

impl Leases {
    /// Returns each symptom with its grace period in microseconds.
    fn symptoms(&self, is_silence_exact: bool) -> Vec<(Symptom, u64)> {
        let view = &self.view;
        // A live worker sends a request every quarter of an interval, so watching it for a third of
        // an interval is enough to see a request.
        let one_renewal = self.micros() / 3;
        let are_all_silent = view.is_overdue(Phase::Member, view.last_request);
        let era_age = self.now().saturating_sub(view.era.at.as_micros());
        let mut symptoms = Vec::new();

        let grace = if is_silence_exact || are_all_silent { 0 } else { one_renewal };
        for worker in &view.workers {
            if worker.is_silent && worker.phase != Phase::Standby {
                symptoms.push((Symptom::Silent(worker.id), grace));
            }
        }
        if !view.workers.iter().any(can_work) {
            let grace = if are_all_silent { 0 } else { one_renewal };
            symptoms.push((Symptom::NobodyLeft, grace));
        }
        if !view.unknown.is_empty() && !self.is_starting() {
            // After data loss, live workers keep working, and reclaim their partitions with their
            // next renewal. Unclaimed partitions therefore indicate a stall only once the era is
            // old enough for every live worker to have renewed.
            //
            // Even then, one snapshot is not enough. A Redis table is read in pages, so a snapshot
            // can combine pages from before and after a new group's first grant, which looks like
            // data loss. A grace period of 1 microsecond forces a second snapshot, which rules that
            // out.
            let grace = if era_age > one_renewal { 1 } else { one_renewal };
            symptoms.push((Symptom::DataLoss, grace));
        }

        // If a partition is released between the reads of two pages, it can be missing from one
        // snapshot of a healthy table. So this symptom also needs a second snapshot.
        symptoms.extend(self.missing().iter().map(|partition| (Symptom::Missing(partition), 1)));

        let grace = UNOWNED_INTERVALS * self.micros();
        symptoms.extend(view.free.iter().map(|partition| (Symptom::Unowned(partition), grace)));
        // A partition in `unknown` has had no owner since the table's era began. If the era is
        // already older than the grace period, one snapshot is enough to confirm the symptom.
        let grace = if era_age > grace { 0 } else { grace };
        symptoms.extend(view.unknown.iter().map(|partition| (Symptom::Unowned(partition), grace)));
        symptoms
    }
}

/// Returns whether the worker has partitions or would take some. A standby joins with its next
/// request if the group has no member.
fn can_work(worker: &WorkerView) -> bool {
    !worker.is_silent && !is_drained(worker)
}
