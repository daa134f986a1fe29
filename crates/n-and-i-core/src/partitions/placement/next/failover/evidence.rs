//! Collects and compares the failures that the members report in their notes.
//!
//! A failure points to a faulty worker only if other workers are doing better. So members are
//! compared by the proportion of their partitions that fail.
//!
//! Notes lag behind the plan, and may list partitions that are already moving away. So a failure
//! counts only while the plan still assigns the partition to the member that reports it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::partitions::PartitionSet;
use crate::partitions::placement::census::Census;
use crate::partitions::placement::next::draft::Draft;
use crate::partitions::placement::report::MAX_FAILING;
use crate::worker_id::WorkerId;

/// The failures of all members, from which a planner decides whether to move work.
pub(super) struct Evidence {
    /// Each member's position in `members`. The census and the draft of the next plan use the same
    /// positions.
    pub(super) indices: BTreeMap<WorkerId, usize>,
    pub(super) members: Vec<Health>,
}

/// The health of one member's partitions. It covers only those that the member owns and that the
/// plan leaves with it.
pub(super) struct Health {
    pub(super) id: WorkerId,
    /// The partitions whose work fails now. Only these are moved away because of a failure.
    pub(super) failing: PartitionSet,
    /// The partitions whose work runs for now, but has failed too recently to count as recovered.
    pub(super) running: PartitionSet,
    /// The union of `failing` and `running`.
    pub(super) unhealthy: PartitionSet,
    /// The typical time from the first failure of the member's work to the third, which is when a
    /// failure is reported. After a move, the work must be watched for longer than this. The member
    /// publishes a single median for all of its failures.
    pub(super) onset: Duration,
    /// The denominator for the member's proportion of failing partitions. It is the number of
    /// partitions that the member owns, but at least one, and at most the number of failures that a
    /// note can list.
    reportable: usize,
    /// Whether the member is overdue with the renewals of its lease.
    is_silent: bool,
}

impl Health {
    /// Returns whether the member's failing work should be moved away. That is the case if more
    /// than half of its unhealthy partitions are failing right now.
    ///
    /// Otherwise the member is already recovering. Restarts are staggered, so after a brief fault,
    /// most work is running again while some still waits for its restart.
    pub(super) fn needs_help(&self) -> bool {
        2 * self.failing.len() > self.unhealthy.len()
    }
}

impl Evidence {
    /// Collects the failures from the members' notes. Partial failures are left out, because they
    /// affect only some of a partition's tasks, and are no reason to move the partition.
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

    /// Returns the members that are clearly healthier than `suspect`.
    ///
    /// A member qualifies if its proportion of `unhealthy` partitions is less than half of the
    /// suspect's proportion of `failing` partitions. So in an outage that affects all workers, none
    /// qualifies.
    ///
    /// The note of a worker that is overdue with its renewals may be outdated. Such a member is
    /// therefore left out, and the result is empty if `suspect` itself is overdue.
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
