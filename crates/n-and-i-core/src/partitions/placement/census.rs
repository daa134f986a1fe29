//! A snapshot of the group (a view) in which the workers' notes and the plan have been decoded.
//!
//! The registry stores notes and plans as opaque text. Both the planner and the summary for
//! operators use this module to decode them, so that they agree on who the members are, and on the
//! loads and their unit.
//!
//! A member's planned partitions are stored twice: as a *share* in the body of the plan, which
//! planners read, and as a separate *part*, which the member itself reads.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::header::{Header, Mode};
use super::load::Load;
use super::part::Part;
use super::plan::Plan;
use super::planner::Partition;
use super::report::{Failing, Report, Unit};
use super::size_limits::is_too_large;
use crate::partitions::{Phase, View, WorkerView};

/// The decoded state of a group at one moment.
pub(super) struct Census<'a> {
    pub(super) view: &'a View,
    /// Whether the group follows the plan or gives each member equally many partitions, according
    /// to the plan's stored header. `None` if the header does not say.
    pub(super) mode: Option<Mode>,
    /// The stored plan, or an empty one if that is missing or damaged.
    pub(super) plan: Plan,
    /// Whether a plan is stored, but its checksum does not match.
    pub(super) is_damaged: bool,
    pub(super) members: Vec<DecodedWorker<'a>>,
    /// The workers that are not members: standbys, workers that are shutting down, and workers that
    /// an operator has taken out of service.
    pub(super) others: Vec<DecodedWorker<'a>>,
    /// The unit of the group's loads. If any member reports loads that the application has
    /// recorded, those are used. Otherwise the loads are numbers of tasks. While no member reports
    /// any load at all, the unit of the stored plan is kept.
    pub(super) unit: Unit,
}

/// A worker's entry in the view, with the report from its note and its part of the plan.
pub(super) struct DecodedWorker<'a> {
    pub(super) view: &'a WorkerView,
    pub(super) report: Report,
    /// The worker's part of the plan, or `None` if the stored part is missing or damaged.
    ///
    /// It is also `None` if the plan has no share for the worker. Any stored part is then left over
    /// from an earlier plan, for example from before an operator took the worker out of service.
    pub(super) part: Option<Part>,
}

impl DecodedWorker<'_> {
    /// Returns the worker's relative capacity, or one if it has published none.
    pub(super) fn weight(&self) -> u32 {
        self.report.weight.map_or(1, u32::from)
    }

    /// Returns the reported failures of partitions that the worker still owns. Its note may also
    /// list partitions that have moved away since.
    pub(super) fn failing(&self) -> impl Iterator<Item = &Failing> {
        self.report
            .failing
            .iter()
            .filter(|failure| self.view.partitions.contains(failure.partition))
    }
}

impl<'a> Census<'a> {
    /// Decodes a view. Anything that is damaged is treated as missing.
    pub(super) fn of(view: &'a View) -> Self {
        let plan = Plan::decode(&view.plan_body);
        let is_damaged = plan.is_none() && !view.plan_body.is_empty();
        let plan = plan.unwrap_or_default();
        let planned: BTreeSet<_> = plan.shares.iter().map(|share| share.worker).collect();
        let decode = |worker: &'a WorkerView| {
            let report = worker.note.as_ref().map(|note| Report::decode(note.text()));
            let part = if planned.contains(&worker.id) {
                Part::decode(&worker.part.text, view.terms.partitions)
            } else {
                None
            };
            DecodedWorker { view: worker, report: report.unwrap_or_default(), part }
        };
        let workers = view.workers.iter().map(decode);
        let (members, others): (Vec<_>, _) =
            workers.partition(|worker| worker.view.phase == Phase::Member);
        let reports = members.iter().map(|member| &member.report);
        let units = reports.filter(|report| !report.loads.is_empty()).map(|report| report.unit);
        let unit = units.max_by_key(|unit| *unit == Unit::Recorded).unwrap_or(plan.unit);
        let mode = Header::decode(&view.plan.text).mode;
        Self { view, mode, plan, is_damaged, members, others, unit }
    }

    /// Returns all workers, members first.
    pub(super) fn workers(&self) -> impl Iterator<Item = &DecodedWorker<'a>> {
        self.members.iter().chain(&self.others)
    }

    /// Returns whether the group has too many members or partitions to be planned. Vacancies, the
    /// places that are reserved for the successors of departed members, count as members.
    pub(super) fn is_too_large(&self) -> bool {
        let members = u32::try_from(self.members.len()).unwrap_or(u32::MAX);
        is_too_large(members.saturating_add(self.view.vacancies), self.view.terms.partitions)
    }

    /// Returns every partition with its load, indexed by partition number. The load comes from the
    /// owner's report if there is one, and otherwise from the stored plan. The `owner` fields are
    /// not filled in.
    pub(super) fn partitions(&self) -> Vec<Partition> {
        // A partition is a `u16`. The limit keeps a corrupt view from causing a huge allocation.
        let count = self.view.terms.partitions.min(1 << u16::BITS) as usize;
        let mut all = alloc::vec![Partition::default(); count];
        let mut set = |partition: u16, load: Load| {
            if let Some(entry) = all.get_mut(usize::from(partition)) {
                entry.load = load;
            }
        };
        // Ignore the plan's loads if they are in another unit than the reported ones.
        if self.plan.unit == self.unit {
            self.plan.loads.iter().for_each(|(partition, load)| set(*partition, *load));
        }
        for DecodedWorker { view, report, .. } in self.workers() {
            // Also take the loads of the unowned partitions that this worker is waiting for. After
            // the registry has lost its data, the loads in the plan are gone, and this worker's
            // note is the only remaining record of them.
            let awaited = report.planned.as_ref().map(|set| set.intersection(&self.view.free));
            for partition in view.partitions.union(&awaited.unwrap_or_default()).iter() {
                // A note lists only the heaviest loads. `rest` is the mean of the others.
                if let Some(load) = report.loads.get(&partition).copied().or(report.rest) {
                    // Loads in different units cannot be compared, so if this worker's unit is not
                    // the group's, treat its partitions as idle. Usually such a worker still
                    // reports numbers of tasks while others report recorded loads, which means that
                    // it has not recorded any load.
                    set(partition, if report.unit == self.unit { load } else { Load::steady(0.0) });
                }
            }
        }
        all
    }
}
