//! The next plan, while it is being made.
//!
//! The numeric planner knows workers only by index, and nothing of their history. A draft
//! translates in both directions, and carries the previous plan over so that few partitions move:
//!
//! - A member keeps its share.
//! - A new member inherits the whole share of one departed member. So a rolling update moves each
//!   partition once.
//! - A vacancy keeps its share too.

mod limits;
mod relocation;

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use crate::partitions::PartitionSet;
use crate::placement::census::Census;
use crate::placement::diagnostic::Cause;
use crate::placement::header::Mode;
use crate::placement::plan::{Move, PlannedShare};
use crate::placement::planner::{self, Outcome, Partition, Worker};
use crate::worker_id::WorkerId;

/// The planner's input: the members in the order of the census (the decoded view), and then the
/// vacancies.
pub(super) struct Draft {
    /// The id of each entry in `workers`. A vacancy has that of the departed member, or a
    /// placeholder.
    ids: Vec<WorkerId>,
    pub(super) workers: Vec<Worker>,
    /// Whether each worker was new when the draft began. The end of a probation also sets a
    /// worker's `is_new`, but is no change of membership.
    has_joined: Vec<bool>,
    /// The most partitions that each worker can have.
    limits: Vec<usize>,
    /// Each partition's load, and its owner so far as an index into `workers`.
    pub(super) partitions: Vec<Partition>,
    /// Each partition's owner before this plan.
    previous: Vec<Option<WorkerId>>,
    /// Whether any member had no share in the previous plan. Unlike a worker's `is_new`, this
    /// includes a successor that inherits a share and has its predecessor's weight.
    pub(super) has_newcomer: bool,
    /// Each partition's fraction of the group's work.
    costs: Vec<f64>,
    /// The partitions that the rules for failing work and slow workers have moved, before the
    /// planner runs.
    relocated: BTreeMap<u16, Cause>,
}

impl Draft {
    /// Starts a draft from the previous plan. Partitions that no member or vacancy takes over, or
    /// that exceed a member's limit, have no owner yet.
    pub(super) fn new(census: &Census<'_>) -> Self {
        let partitions = census.partitions();
        let previous = vec![None; partitions.len()];
        let mut draft = Self {
            ids: Vec::new(),
            workers: Vec::new(),
            has_joined: Vec::new(),
            limits: Vec::new(),
            has_newcomer: false,
            costs: planner::fractions(&partitions),
            partitions,
            previous,
            relocated: BTreeMap::new(),
        };
        let shares = previous_shares(census);
        for share in &shares {
            for partition in share.partitions.iter() {
                if let Some(owner) = draft.previous.get_mut(usize::from(partition)) {
                    owner.get_or_insert(share.worker);
                }
            }
        }
        let departed = draft.add_members(census, &shares);
        draft.add_vacancies(census.view.vacancies as usize, &departed);
        draft.apply_limits(census);
        draft
    }

    /// Gives each member its previous share, or that of one predecessor. Returns the shares of the
    /// departed members that have no successor.
    fn add_members<'a>(
        &mut self,
        census: &Census<'_>,
        shares: &'a [PlannedShare],
    ) -> Vec<&'a PlannedShare> {
        let mut left: BTreeMap<_, _> = shares.iter().map(|share| (share.worker, share)).collect();
        let mut own: Vec<_> =
            census.members.iter().map(|member| left.remove(&member.view.id)).collect();
        self.has_newcomer = own.iter().any(Option::is_none);
        // The registry may have granted a successor some partitions before this plan. The successor
        // then inherits the share that those belong to. With any other share, they would move a
        // second time.
        for (share, member) in own.iter_mut().zip(&census.members) {
            if share.is_none()
                && let Some(owned) = member.view.partitions.last()
                && let Some(Some(predecessor)) = self.previous.get(usize::from(owned))
            {
                *share = left.remove(predecessor);
            }
        }
        let mut departed = shares.iter().filter(|share| left.contains_key(&share.worker));
        for (share, member) in own.into_iter().zip(&census.members) {
            let share = share.or_else(|| departed.next());
            let before = share.map(|share| share.weight);
            let weight = member.report.weight.map(u32::from).or(before).unwrap_or(1);
            let mut worker = Worker::new(weight);
            worker.is_new = before != Some(weight);
            // A member that is overdue with its renewals may have crashed, so it gets nothing more.
            worker.is_closed = member.view.is_silent;
            self.add(member.view.id, worker, share);
        }
        departed.collect()
    }

    /// Reserves a share for each of `count` vacancies. If there is a vacancy, it also pins all
    /// owned partitions, so that balancing waits until the vacancies are filled or have expired.
    fn add_vacancies(&mut self, count: usize, departed: &[&PlannedShare]) {
        // `departed` is in the order of departure. If there are fewer vacancies than that, the
        // oldest have expired, so keep the last shares.
        for share in &departed[departed.len().saturating_sub(count)..] {
            let mut vacancy = Worker::new(share.weight);
            vacancy.is_closed = true;
            self.add(share.worker, vacancy, Some(share));
        }
        // The plan may know fewer departed members than there are vacancies, as when it was rebuilt
        // after they left. Each further vacancy gets a placeholder id, and the planner reserves
        // some of the unowned partitions for it.
        let weight = self.workers.first().map_or(1, |worker| worker.weight);
        for index in departed.len()..count {
            self.add(WorkerId::from_u128(index as u128), Worker::new(weight), None);
        }
        if count > 0 {
            self.pin_all();
        }
    }

    /// Appends a worker with its share. If the worker is closed, its partitions are pinned. At this
    /// stage that means a vacancy, or a member that is overdue with its renewals. If a partition is
    /// in two shares, the first one keeps it.
    fn add(&mut self, id: WorkerId, worker: Worker, share: Option<&PlannedShare>) {
        for partition in share.iter().flat_map(|share| share.partitions.iter()) {
            if let Some(entry) = self.partitions.get_mut(usize::from(partition))
                && entry.owner.is_none()
            {
                entry.owner = Some(self.ids.len());
                entry.is_pinned = worker.is_closed;
            }
        }
        self.ids.push(id);
        self.has_joined.push(worker.is_new);
        self.workers.push(worker);
    }

    /// Returns the partitions whose owner differs from the previous plan, each with its cause.
    pub(super) fn moves(&self, census: &Census<'_>, outcome: &Outcome) -> Vec<Move> {
        // The planner's move counts as caused by load if it takes the partition from one worker,
        // and gives it to another that has not just joined. A move from before the planner ran
        // (`relocated`) has its own cause. All others are due to a change of membership.
        let mut causes = vec![Cause::Membership; self.partitions.len()];
        for step in outcome.moves.iter().filter(|step| step.from.is_some()) {
            if !self.has_joined[step.to] {
                causes[step.partition] = Cause::Load;
            }
        }
        for (partition, cause) in &self.relocated {
            causes[usize::from(*partition)] = *cause;
        }
        let all = (0..=u16::MAX).zip(&outcome.owners).filter_map(|(partition, owner)| {
            let index = usize::from(partition);
            let from = self.previous[index];
            let to = *self.ids.get(*owner)?;
            Some(Move { partition, from, to, cause: causes[index], at: census.view.at })
        });
        all.filter(|change| change.from != Some(change.to)).collect()
    }

    /// Returns the new shares. The first `members` of the draft's workers are members, and the
    /// others vacancies.
    ///
    /// In the result the vacancies come first. A member that leaves later is then listed after
    /// them, so the next draft finds the departed members in the order of their departure.
    pub(super) fn into_shares(self, members: usize, outcome: &Outcome) -> Vec<PlannedShare> {
        let mut sets = vec![Vec::new(); self.ids.len()];
        for (partition, owner) in (0..=u16::MAX).zip(&outcome.owners) {
            if let Some(set) = sets.get_mut(*owner) {
                set.push(partition);
            }
        }
        let shares = sets.into_iter().enumerate().map(|(index, set)| PlannedShare {
            worker: self.ids[index],
            weight: self.workers[index].weight,
            partitions: PartitionSet::from_iter(set),
        });
        let mut shares: Vec<_> = shares.collect();
        shares.rotate_left(members);
        shares
    }
}

/// Returns the stored shares. Without any, rebuilds them from what the workers remember or own.
fn previous_shares(census: &Census<'_>) -> Vec<PlannedShare> {
    if !census.plan.shares.is_empty() {
        return census.plan.shares.clone();
    }
    // Each worker publishes the set that it follows in its note, so notes outlive a lost plan. But
    // if the group has shared by count since, those sets are outdated, and what the workers own is
    // the better start.
    let was_by_count = matches!(census.mode, Some(Mode::ByCount(_)));
    let shares = census.workers().map(|worker| {
        let remembered = if was_by_count { None } else { worker.report.planned.as_ref() };
        let partitions = remembered.unwrap_or(&worker.view.partitions).clone();
        PlannedShare { worker: worker.view.id, weight: worker.weight(), partitions }
    });
    shares.filter(|share| !share.partitions.is_empty()).collect()
}
