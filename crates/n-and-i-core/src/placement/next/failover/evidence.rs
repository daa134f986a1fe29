//! What the members say about failing work in their *notes*, the texts that they publish.
//!
//! A failure says something about a worker only if other workers do better. So members are compared
//! by the proportion of their partitions that fail. Notes lag behind the plan, so a failure counts
//! only while the plan leaves the partition with the member that reports it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::partitions::PartitionSet;
use crate::placement::census::Census;
use crate::placement::next::draft::Draft;
use crate::placement::report::MAX_FAILING;
use crate::worker_id::WorkerId;

pub(super) struct Evidence {
    pub(super) indices: BTreeMap<WorkerId, usize>,
    pub(super) members: Vec<Health>,
}

/// The state of the partitions that a member owns and is planned to keep.
pub(super) struct Health {
    pub(super) id: WorkerId,
    /// The partitions whose work fails now. Only these may move.
    pub(super) failing: PartitionSet,
    /// The partitions whose work runs for now, but still has its failures on record.
    pub(super) running: PartitionSet,
    /// Both of these.
    pub(super) unhealthy: PartitionSet,
    /// How long a typical failure took to become persistent.
    pub(super) onset: Duration,
    /// How many failing partitions the member could report.
    reportable: usize,
    is_silent: bool,
}

impl Health {
    /// Returns whether work fails now, and the worker is not recovering anyway. Restarts are
    /// staggered, so after a blip some work waits for its turn while most runs again.
    pub(super) fn needs_help(&self) -> bool {
        2 * self.failing.len() > self.unhealthy.len()
    }
}

impl Evidence {
    pub(super) fn new(census: &Census<'_>, draft: &Draft) -> Self {
        let members = census.members.iter().enumerate().map(|(index, member)| {
            let failures = || {
                let whole = member.failing().filter(|failure| !failure.is_partial);
                whole.filter(move |failure| draft.owner(failure.partition) == Some(index))
            };
            let partitions = |is_running: bool| {
                let matching = failures().filter(|failure| failure.is_running == is_running);
                matching.map(|failure| failure.partition).collect()
            };
            Health {
                id: member.view.id,
                failing: partitions(false),
                running: partitions(true),
                unhealthy: failures().map(|failure| failure.partition).collect(),
                onset: failures().map(|failure| failure.onset).max().unwrap_or_default(),
                reportable: (member.view.partitions.len() as usize).clamp(1, MAX_FAILING),
                is_silent: member.view.is_silent,
            }
        });
        let indices = census.members.iter().map(|member| member.view.id).zip(0..).collect();
        Self { indices, members: members.collect() }
    }

    pub(super) fn is_mostly_unhealthy(&self, member: usize) -> bool {
        self.members
            .get(member)
            .is_some_and(|health| 2 * health.unhealthy.len() as usize > health.reportable)
    }

    /// Returns the members on which less than half as much of the work fails as on `suspect`. In a
    /// shared outage there are none. A silent member, one that is overdue with its renewals, is
    /// left out, because its note may be outdated.
    pub(super) fn healthier_than(&self, suspect: usize) -> Vec<usize> {
        let own = &self.members[suspect];
        let is_healthier = |index: &usize| {
            let other = &self.members[*index];
            // Both proportions are multiplied by both denominators.
            let failing = own.failing.len() as usize * other.reportable;
            let unhealthy = other.unhealthy.len() as usize * own.reportable;
            2 * unhealthy < failing && !other.is_silent && !own.is_silent
        };
        (0..self.members.len()).filter(is_healthier).collect()
    }
}
