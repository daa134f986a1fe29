//! What the members say about failing work in their notes.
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

/// The failures of all members, from which a planner decides whether to move work.
pub(super) struct Evidence {
    /// Each member's position in `members`. The census and the draft of the next plan use the same
    /// positions.
    pub(super) indices: BTreeMap<WorkerId, usize>,
    pub(super) members: Vec<Health>,
}

/// The state of the partitions that a member owns and is planned to keep.
pub(super) struct Health {
    pub(super) id: WorkerId,
    /// The partitions whose work fails now. Only these are moved away because of a failure.
    pub(super) failing: PartitionSet,
    /// The partitions whose work runs for now, but has failed too recently to count as recovered.
    pub(super) running: PartitionSet,
    /// The union of `failing` and `running`.
    pub(super) unhealthy: PartitionSet,
    /// How long the member's work typically took from its first failure to the third, at which a
    /// failure is reported. The member publishes one median, which all of its failures carry. Moved
    /// work must be watched for longer than that.
    pub(super) onset: Duration,
    /// The denominator of the member's proportion of failures: how many partitions it owns, but at
    /// least one, and no more than the failures that a note can list.
    reportable: usize,
    /// Whether the member is overdue with the renewals of its lease.
    is_silent: bool,
}

impl Health {
    /// Returns whether failing work should move away, which is when most of the unhealthy
    /// partitions fail now. Otherwise the worker is recovering anyway: restarts are staggered, so
    /// after a brief fault some work still waits for its restart while most runs again.
    pub(super) fn needs_help(&self) -> bool {
        2 * self.failing.len() > self.unhealthy.len()
    }
}

impl Evidence {
    /// Collects the failures from the notes. Leaves out partial ones, which concern only some of a
    /// partition's tasks, and are no reason to move it.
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

    /// Returns whether over half of the member's partitions fail, or have not yet recovered.
    pub(super) fn is_mostly_unhealthy(&self, member: usize) -> bool {
        self.members
            .get(member)
            .is_some_and(|health| 2 * health.unhealthy.len() as usize > health.reportable)
    }

    /// Returns the members whose proportion of `unhealthy` partitions is less than half of the
    /// proportion that is `failing` on `suspect`. In a shared outage there are none. A silent
    /// member, one that is overdue with its renewals, is left out, because its note may be
    /// outdated. For the same reason, there are none if `suspect` is silent.
    pub(super) fn healthier_than(&self, suspect: usize) -> Vec<usize> {
        let own = &self.members[suspect];
        let is_healthier = |index: &usize| {
            let other = &self.members[*index];
            // Compare the two proportions by cross-multiplying, which needs no division.
            let failing = own.failing.len() as usize * other.reportable;
            let unhealthy = other.unhealthy.len() as usize * own.reportable;
            2 * unhealthy < failing && !other.is_silent && !own.is_silent
        };
        (0..self.members.len()).filter(is_healthier).collect()
    }
}
