//! Tells a stall from a routine change, by how long its symptom lasts.
//!
//! One snapshot of a deployment can look like an outage. A worker that shuts down may look drained
//! for a moment, and partitions are free between two owners. Redis estimates silence from the
//! number of the others' requests, so it can take a live worker for silent while they poll eagerly.
//! So each symptom has a grace period, and is confirmed once every snapshot in that period has
//! shown it. `inspect` waits for the short grace periods before it reports.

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
    /// The store has started a new era (epoch) of the table, and workers have reclaimed only some
    /// partitions. A new group cannot look like this, because there no partition has an owner until
    /// all are free.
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
    /// which every rebalance has.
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
        // A live worker sends a request every quarter of an interval, so a third is long enough to
        // see one.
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
            // Live workers keep working, and reclaim their partitions with their next renewal. So
            // an era must be older than that before its unclaimed partitions are a stall.
            //
            // Redis is read in pages, so one snapshot can mix the times before and after the first
            // grant of a new group, which looks like data loss. A grace period of 1 microsecond
            // demands a second snapshot, which settles that.
            let grace = if era_age > one_renewal { 1 } else { one_renewal };
            symptoms.push((Symptom::DataLoss, grace));
        }

        // A partition that is released between two pages is missing from one snapshot of a healthy
        // table, so this symptom needs a second snapshot too.
        symptoms.extend(self.missing().iter().map(|partition| (Symptom::Missing(partition), 1)));

        let grace = UNOWNED_INTERVALS * self.micros();
        symptoms.extend(view.free.iter().map(|partition| (Symptom::Unowned(partition), grace)));
        // An unknown partition has had no owner since the table's era began. If that is longer ago
        // than the grace period, one snapshot confirms the symptom.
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
